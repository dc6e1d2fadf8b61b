package queen

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"
)

// Pushed is a durable message or job.
type Pushed struct {
	Queue, Partition string
	// ID is the caller's, or the generated one. MessageID is the broker's.
	ID, MessageID string
	Offset        uint64
	// Duplicate tells that the partition already had the caller's ID. MessageID and Offset are then that message's.
	Duplicate bool
}

// Push stores a message, and returns when it is durable. Concurrent calls share requests.
//
// If ctx ends, the message is withdrawn, unless the broker may already have received it. The [Error] tells which.
func (c *Client) Push(ctx context.Context, message Message) (Pushed, error) {
	if len(c.options.Middleware) == 0 {
		return c.push(ctx, message)
	}
	var pushed Pushed
	err := c.aroundPush(ctx, message, func(ctx context.Context) (err error) {
		pushed, err = c.push(ctx, message)
		return err
	})
	if err != nil {
		return Pushed{}, err
	}
	return pushed, nil
}

// aroundPush runs a push or an enqueue inside the middleware.
func (c *Client) aroundPush(ctx context.Context, message Message, push func(context.Context) error) error {
	var outcome error = invalid("a middleware did not call next, so nothing was pushed")
	next := func(ctx context.Context) error {
		outcome = push(ctx)
		return outcome
	}
	for _, middleware := range slices.Backward(c.options.Middleware) {
		if inner := next; middleware.Push != nil {
			next = func(ctx context.Context) error { return middleware.Push(ctx, message, inner) }
		}
	}
	if err := next(ctx); err != nil {
		return err
	}
	return outcome
}

func (c *Client) push(ctx context.Context, message Message) (Pushed, error) {
	receipt, err := c.submit(ctx, message, false)
	if err != nil {
		return Pushed{}, err
	}
	err = c.producer.await(ctx, receipt)
	return receipt.pushed, err
}

// Submit is like [Client.Push], but waits only for room in the buffer. Use it to push quickly from one goroutine: a
// partition keeps the order of the calls. A failure is logged, and [Client.Close] waits for the message.
// [Client.Flush] reports the failures, and Close reports those that nobody has read.
func (c *Client) Submit(ctx context.Context, message Message) (*Receipt, error) {
	return c.submit(ctx, message, true)
}

func (c *Client) submit(ctx context.Context, message Message, isLogged bool) (*Receipt, error) {
	generated := newID()
	it, err := c.prepare(ctx, message, "", generated)
	if err != nil {
		return nil, err
	}
	receipt := &Receipt{key: partitionKey{it.Queue, it.Partition}, id: it.ID, hasHeaders: len(it.Headers) > 0, done: make(chan struct{})}
	receipt.isGenerated, receipt.isLogged = it.ID == generated, isLogged
	if receipt.json, err = encode(it); err != nil {
		return nil, err
	}
	receipt.deadline = time.Now().Add(c.options.Deadline)
	if err := c.producer.add(ctx, receipt); err != nil {
		return nil, err
	}
	return receipt, nil
}

// Wait returns the result of the push. If ctx ends first, the message is still sent.
func (r *Receipt) Wait(ctx context.Context) (Pushed, error) {
	select {
	case <-r.done:
		if r.markRead != nil {
			r.markRead()
		}
		return r.pushed, r.err
	case <-ctx.Done():
		return Pushed{}, ctx.Err()
	}
}

// Cancellation tells what had become of a message when it was cancelled.
type Cancellation struct {
	// CompletedBy has the groups that had completed it.
	CompletedBy []string
	// HeldBy has the groups that had it under a lease. A worker cancels its handler within 2 seconds.
	HeldBy []string
}

// Cancel withdraws a message for all groups. The error is [ErrNotFound] if the partition retains none with this ID.
func (c *Client) Cancel(ctx context.Context, queue, partition, id string) (Cancellation, error) {
	var response Cancellation
	partition = cmp.Or(partition, "Default")
	if err := checkNames(queue, partition, id); err != nil {
		return response, err
	}
	body := map[string]string{"queue": queue, "partition": partition, "transactionId": id}
	err := c.transport.post(ctx, "/api/v1/cancel", body, &response, func() bool { return response.HeldBy != nil })
	return response, err
}

// mayHaveTakenEffect reports whether err is an [Error] that says so.
func mayHaveTakenEffect(err error) bool {
	var failure *Error
	return errors.As(err, &failure) && failure.MayHaveTakenEffect
}
