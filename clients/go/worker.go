package queen

import (
	"cmp"
	"context"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// The API's limits for one pop.
const (
	popPartitionsMax = 64
	popMessagesMax   = 10_000
)

// WorkerOptions configure a [Worker]. A zero field selects its default.
type WorkerOptions struct {
	// Concurrency is the number of jobs at a time. An ordered partition runs one. The default is 1.
	Concurrency int
	// Prefetch is the number of messages that a pop takes from each partition.
	// The default is 1, or 100 with PipelineAcks and for a batch worker.
	Prefetch int
	// PipelineAcks starts the next message of a partition before the previous one's ack. A crash then repeats more.
	PipelineAcks bool
	// NoSpareLeases keeps each slot until its ack is durable, and leases no job before it has a slot.
	// By default, a worker with short jobs and a Prefetch of 1 leases a few more, and a crash repeats those too.
	NoSpareLeases bool
	// Lease is rounded up to seconds, and renewed while handlers run. The default is 30 seconds.
	Lease time.Duration
	// Where is the group's filter, such as "headers.type = 'refund'".
	Where string
	// StartAt, StartAtEnd or StartAtOldest sets where a new group starts. The default is the oldest
	// message, but the worker then refuses to create a group that looks like a misspelling of one
	// with finished jobs.
	StartAt       time.Time
	StartAtEnd    bool
	StartAtOldest bool
	// TimeLimit cancels a handler, and fails its message. By default there is no limit. [Kind.TimeLimit] replaces it.
	TimeLimit time.Duration
	// ResultTTL stores the result of each job for this long, for [Result]. By default it is not stored.
	ResultTTL time.Duration
	// PollTimeout is the longest wait of a long poll. Keep it below the read timeout of any proxy.
	// The default is 3 seconds.
	PollTimeout time.Duration
	// StopTimeout cancels the handlers this long into a stop, and Run returns within 4 seconds more.
	// The message of a handler that then fails loses no attempt. By default there is no limit.
	StopTimeout time.Duration
}

// A Worker processes a queue for a consumer group.
type Worker struct {
	client       *Client
	queue, group string
	options      WorkerOptions
	isBatch      bool
	handle       handler
	// A worker of kinds only runs its parts, one for each queue, unless it has err. A part has kinds and skipped.
	parts   map[string]*Worker
	err     error
	kinds   map[string]KindHandler
	skipped []string
	hasRun  atomic.Bool
	aborted context.Context
	abort   context.CancelFunc
}

// NewWorker returns a worker that decodes each payload as a T, and calls handle.
//
// Returning nil completes the message. An error or a panic fails it, and the queue's retry policy applies; see also
// [Retry] and [DeadLetter]. The handler must return when its context ends, because another worker can then receive the
// partition. [context.Cause] has the reason.
func NewWorker[T any](client *Client, queue, group string, handle func(context.Context, *Job[T]) error, options WorkerOptions) *Worker {
	return newWorker(client, queue, group, options, false, decoding(handle))
}

func decoding[T any](handle func(context.Context, *Job[T]) error) handler {
	return func(ctx context.Context, deliveries []*Delivery) error {
		job, err := decodeJob[T](deliveries[0])
		if err != nil {
			return err
		}
		return handle(ctx, job)
	}
}

// NewBatchWorker returns a worker whose handler takes up to Prefetch consecutive jobs of one partition.
// They are completed together, with their writes. After a failure they are delivered again one at a time.
func NewBatchWorker[T any](client *Client, queue, group string, handle func(context.Context, []*Job[T]) error, options WorkerOptions) *Worker {
	return newWorker(client, queue, group, options, true, func(ctx context.Context, deliveries []*Delivery) (err error) {
		jobs := make([]*Job[T], len(deliveries))
		for index, delivery := range deliveries {
			if jobs[index], err = decodeJob[T](delivery); err != nil {
				return err
			}
		}
		return handle(ctx, jobs)
	})
}

func newWorker(client *Client, queue, group string, options WorkerOptions, isBatch bool, handle handler) *Worker {
	if isBatch || options.PipelineAcks {
		options.Prefetch = cmp.Or(options.Prefetch, 100)
	}
	options.Concurrency, options.Prefetch = cmp.Or(options.Concurrency, 1), cmp.Or(options.Prefetch, 1)
	options.Lease = time.Duration(min(roundUp(cmp.Or(options.Lease, 30*time.Second), time.Second), 1<<31-1)) * time.Second
	options.PollTimeout = cmp.Or(options.PollTimeout, 3*time.Second)
	options.PipelineAcks = options.PipelineAcks && !isBatch
	options.NoSpareLeases = options.NoSpareLeases || options.Prefetch > 1
	worker := &Worker{client: client, queue: queue, group: group, options: options, isBatch: isBatch, handle: handle}
	worker.aborted, worker.abort = context.WithCancel(context.Background())
	return worker
}

// Run works until ctx ends or the client is closed. Running handlers then finish, the messages that have not begun are
// released, and it returns nil. Handlers get the values of ctx, but not its cancellation.
// [WorkerOptions.StopTimeout] limits the wait for them.
//
// It outlasts any outage, and returns an error only if the broker refuses the worker for good.
func (w *Worker) Run(ctx context.Context) error {
	if w.parts != nil && w.err == nil {
		return w.runParts(ctx)
	}
	if err := cmp.Or(w.err, w.check()); err != nil {
		return err
	}
	w.client.mu.Lock()
	if w.client.closing.Err() != nil {
		w.client.mu.Unlock()
		return newError(ErrClosed, "the client is closed")
	}
	w.client.workers.Add(1)
	w.client.mu.Unlock()
	defer w.client.workers.Done()
	return newConsumer(ctx, w).run()
}

// Abort stops the worker, and cancels the contexts of its running handlers.
func (w *Worker) Abort() { w.abort() }

func (w *Worker) check() error {
	switch options := w.options; {
	case options.Concurrency < 0 || options.Prefetch < 0 || options.Lease <= 0 || min(options.TimeLimit, options.ResultTTL, options.PollTimeout, options.StopTimeout) < 0:
		return invalid("an option of the worker is negative")
	case options.Prefetch > popMessagesMax:
		return invalid("Prefetch must be at most %d", popMessagesMax)
	case options.startsNamed() > 1:
		return invalid("give only one of StartAt, StartAtEnd and StartAtOldest")
	case w.isBatch && options.ResultTTL > 0:
		return invalid("a batch worker stores no results: remove ResultTTL")
	case w.hasRun.Swap(true):
		return invalid("a worker can run only once")
	}
	return checkNames(w.queue, w.group)
}

func (o *WorkerOptions) startsNamed() (count int) {
	for _, isNamed := range []bool{!o.StartAt.IsZero(), o.StartAtEnd, o.StartAtOldest} {
		if isNamed {
			count++
		}
	}
	return count
}

// query returns the parameters that all pops have.
func (w *Worker) query() string {
	query := url.Values{
		"consumerGroup": {w.group},
		"perPartition":  {strconv.Itoa(w.options.Prefetch)},
		"leaseSeconds":  {strconv.Itoa(int(w.options.Lease.Seconds()))},
	}
	if w.options.Where != "" {
		query.Set("where", w.options.Where)
	}
	switch {
	case w.options.StartAtEnd:
		query.Set("subscriptionMode", "new")
	case w.options.StartAt.IsZero():
		query.Set("subscriptionMode", "all")
	default:
		query.Set("subscriptionFrom", w.options.StartAt.UTC().Format(time.RFC3339Nano))
	}
	return query.Encode()
}

// segment escapes dots too, because a proxy may remove the segments "." and "..".
func segment(name string) string { return strings.ReplaceAll(url.PathEscape(name), ".", "%2E") }
