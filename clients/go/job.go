package queen

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"queen.invalid/queen.git/clients/go/internal/faithful"
)

// A Delivery is a message under a lease. The writes of its [Tx] are committed with its ack, if the handler returns nil.
// The jobs of a batch worker's call share one Tx.
type Delivery struct {
	*Tx       `json:"-"`
	Queue     string `json:"-"`
	Group     string `json:"-"`
	Partition string
	// ID is the producer's, and MessageID the broker's.
	ID        string `json:"transactionId"`
	MessageID string `json:"id"`
	Offset    uint64
	// Attempt is 1 for the first delivery, and for a prefetched job that cannot have run before.
	Attempt   int `json:"deliveryAttempt"`
	CreatedAt time.Time
	// EnqueuedAt is when the broker received the job. For a delayed job, that is before CreatedAt.
	EnqueuedAt time.Time
	Headers    map[string]string
	// JSON is the payload as the producer wrote it.
	JSON json.RawMessage `json:"data"`
	// Failure is set in the job of a [Kind.OnFailure].
	Failure *Failure
	// Batch is set in the finishing job of a [Kind.Batch].
	Batch *BatchCounts
	// PartOf is set in a part of a batch. It is the broker's own name for that batch.
	PartOf string

	partitionID string
	result      atomic.Pointer[json.RawMessage]
	// The job of a unit test has no lane, and records its steps instead.
	lane           *lane
	recorded       *recordedSteps
	newestProgress atomic.Pointer[json.RawMessage]
	// noRoom is set if a cap has refused the writes of a checkpoint.
	noRoom atomic.Pointer[Error]
}

// A Job is a delivery with its decoded payload.
type Job[T any] struct {
	*Delivery
	Data T
}

// SetResult sets the value that [Result] returns if the handler succeeds. The default is null.
// If the worker stores results, one that cannot be stored makes the job a dead letter.
func (d *Delivery) SetResult(value any) error {
	if !d.storesResult() {
		return d.add(nil, func() {})
	}
	text, err := encode(value)
	if err != nil {
		// This error names the field, and quotes no value.
		err = unstorable(cmp.Or(checkValue(d.client, "result", value), err))
	}
	return d.add(err, func() { d.result.Store((*json.RawMessage)(&text)) })
}

// storesResult is true for the job of a unit test.
func (d *Delivery) storesResult() bool {
	return d.lane == nil || d.lane.resultTTL(d) > 0
}

var errGoexit = errors.New("the handler has ended its goroutine")

// A handler takes the jobs of a batch, or one job.
type handler func(context.Context, []*Delivery) error

func decodeJob[T any](delivery *Delivery) (*Job[T], error) {
	job := &Job[T]{Delivery: delivery}
	if err := faithful.Decode(delivery.JSON, &job.Data, delivery.client.unmarshal); err != nil {
		return nil, fmt.Errorf("the payload cannot be decoded: %w", err)
	}
	return job, nil
}

// surround runs a handler inside the middleware (rule W20).
func surround(ctx context.Context, middleware []Middleware, handle handler, jobs []*Delivery) error {
	at := slices.IndexFunc(middleware, func(it Middleware) bool { return it.Handle != nil })
	if at < 0 {
		return recovered(func() error { return handle(ctx, jobs) })
	}
	var (
		// runs is held during each run, so that middleware that returns early does not end the job.
		runs     sync.Mutex
		last     error
		isClosed bool
	)
	next := func(ctx context.Context) error {
		runs.Lock()
		defer runs.Unlock()
		if isClosed {
			return invalid("the middleware has returned: wait for next")
		}
		earlier := jobs[0].snapshot()
		last = errGoexit
		if last = surround(ctx, middleware[at+1:], handle, jobs); last != nil {
			jobs[0].restore(earlier)
			jobs[0].result.Store(nil)
		}
		return last
	}
	err := recovered(func() error { return middleware[at].Handle(ctx, jobs[0], next) })
	runs.Lock()
	defer runs.Unlock()
	if isClosed = true; err != nil {
		return err
	}
	return last
}

func recovered(run func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("the handler panicked: %v\n%s", value, debug.Stack())
		}
	}()
	if err = run(); err == nil {
		return nil
	}
	// Unwrapping an error that is a nil pointer panics, which must happen here and not in the worker.
	_ = outermost(err)
	return err
}
