package queen

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	unknownKindDelay = 5 * time.Second
	// unknownKindsMax is the most unknown kinds that a worker remembers and logs for one queue.
	unknownKindsMax = 256
)

// A KindHandler is a kind with its handler. [Kind.Handle] returns one.
type KindHandler struct {
	name, queue, group   string
	resultTTL, timeLimit time.Duration
	handle               handler
	err                  error
}

// Handle pairs the kind with its handler, for [NewKindWorker]. The handler's error has the same meaning as in [NewWorker].
func (k Kind[P, R]) Handle(handle func(context.Context, *Job[P]) (R, error)) KindHandler {
	return KindHandler{k.Name, k.Queue, k.Group, k.ResultTTL, k.TimeLimit, decoding(func(ctx context.Context, job *Job[P]) error {
		if err := k.validate(job.Data, job.JSON); err != nil {
			return err
		}
		result, err := handle(ctx, job)
		if err != nil || k.ResultTTL == 0 {
			return err
		}
		if err := checkValue(job.client, "result", result); err != nil {
			return unstorable(err)
		}
		return job.SetResult(result)
	}), k.check()}
}

// KindWorkerOptions configure [NewKindWorker].
type KindWorkerOptions struct {
	// WorkerOptions apply to each queue. Their ResultTTL is only for WithoutKind.
	WorkerOptions
	// Skip has the kinds whose jobs are completed without a handler.
	Skip []string
	// WithoutKind handles the jobs that have no header "kind".
	WithoutKind func(context.Context, *Job[json.RawMessage]) error
}

// NewKindWorker returns one worker for the queues of these kinds. A job of another kind keeps its place,
// and is tried every 5 seconds without using an attempt, so that a newer worker can take it. Each such kind is logged once.
//
// If group is empty, each kind needs a [Kind.Group], and the kinds of one queue need the same.
func NewKindWorker(client *Client, group string, handlers []KindHandler, options KindWorkerOptions) *Worker {
	w := &Worker{parts: map[string]*Worker{}}
	w.aborted, w.abort = context.WithCancel(context.Background())
	if len(handlers) == 0 || options.ResultTTL < 0 || (options.ResultTTL != 0 && options.WithoutKind == nil) {
		w.err = invalid("a worker needs a handler, and takes ResultTTL only for WithoutKind: set it in each Kind")
	}
	for _, it := range handlers {
		own := cmp.Or(group, it.group)
		if w.parts[it.queue] == nil {
			kinds := map[string]KindHandler{}
			if options.WithoutKind != nil {
				kinds[""] = KindHandler{resultTTL: options.ResultTTL, handle: decoding(options.WithoutKind)}
			}
			route := func(ctx context.Context, jobs []*Delivery) error { return kinds[jobs[0].Kind()].handle(ctx, jobs) }
			part := newWorker(client, it.queue, own, options.WorkerOptions, false, route)
			part.aborted, part.abort = context.WithCancel(w.aborted)
			part.kinds, part.skipped, part.options.ResultTTL, w.parts[it.queue] = kinds, slices.Clone(options.Skip), 0, part
		}
		if other := w.parts[it.queue].group; own == "" {
			it.err = cmp.Or(it.err, noGroup(it.name))
		} else if own != other {
			it.err = invalid("the kinds of the queue %q name the groups %q and %q: use a worker for each group that skips the other's kinds, or pass one group", it.queue, other, own)
		}
		if _, isTaken := w.parts[it.queue].kinds[it.name]; isTaken || slices.Contains(options.Skip, it.name) {
			it.err = invalid("the kind %q has two handlers, or is also skipped: remove one", it.name)
		}
		w.parts[it.queue].kinds[it.name], w.err = it, cmp.Or(w.err, it.err)
	}
	return w
}

// runParts stops all parts when the first has ended.
func (w *Worker) runParts(ctx context.Context) (err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error)
	for _, part := range w.parts {
		go func() { ended <- part.Run(ctx) }()
	}
	for range w.parts {
		err = cmp.Or(err, <-ended)
		stop()
	}
	return err
}

// Kind returns the header "kind", which is empty for a plain message.
func (d *Delivery) Kind() string { return d.Headers[kindHeader] }

// bypass returns the outcome of a job that gets no handler.
func (c *consumer) bypass(job *Delivery) error {
	if kind := job.Kind(); !slices.Contains(c.skipped, kind) {
		if c.unknownKinds.add(kind) {
			const text = "queen: the worker has no handler for the kind %q in the queue %q, and returns those jobs: add a handler, or skip the kind"
			c.log.Warn(fmt.Sprintf(text, kind, c.queue))
		}
		return &retry{delay: unknownKindDelay, unknownKind: &kind}
	}
	return nil
}

// unknownKinds has the kinds without a handler that a worker has logged.
type unknownKinds struct {
	mu    sync.Mutex
	names []string
}

// add reports whether the kind is new, and there was room for it.
func (u *unknownKinds) add(kind string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	isNew := len(u.names) < unknownKindsMax && !slices.Contains(u.names, kind)
	if isNew {
		u.names = append(u.names, kind)
	}
	return isNew
}

func (w *Worker) resultTTL(job *Delivery) time.Duration {
	return max(w.options.ResultTTL, w.kinds[job.Kind()].resultTTL)
}

func (w *Worker) timeLimit(job *Delivery) time.Duration {
	return cmp.Or(w.kinds[job.Kind()].timeLimit, w.options.TimeLimit)
}
