package queen

import (
	"context"
	"time"
)

// acquire asks for a permit once. The attempt outlasts ctx, so that a permit that is granted after
// the caller has left can be released (rule L1).
func (c *Client) acquire(ctx context.Context, lock *Lock, fields map[string]any) (*permit, error) {
	if ctx.Err() != nil {
		return lock.operate(ctx, "acquire", fields, request{needsPermit: true})
	}
	var (
		attempt sharedAttempt
		granted *permit
		err     error
	)
	handOver := make(chan struct{})
	lasting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	c.acquisitions.Store(lasting.Done(), nil)
	go func() {
		defer c.acquisitions.Delete(lasting.Done())
		defer cancel()
		defer context.AfterFunc(c.transport.alive, cancel)()
		granted, err = lock.operate(lasting, "acquire", fields, request{stop: ctx, shared: &attempt, needsPermit: true})
		select {
		case handOver <- struct{}{}:
			if err == nil {
				return
			}
		case <-ctx.Done():
		}
		if err == nil || mayHaveTakenEffect(err) {
			lock.giveBack(lasting, granted, fields)
		}
	}()
	select {
	case <-handOver:
		if err == nil || ctx.Err() == nil {
			return granted, err
		}
	case <-ctx.Done():
		attempt.callerLeft(ctx.Err())
	}
	left := newError(ErrUnavailable, "the lock %q was not granted in time: %v", lock.name, ctx.Err()).withCause(ctx.Err())
	left.MayHaveTakenEffect = true
	return nil, left
}

// giveBack releases a permit that nobody has. If its grant was lost, a repetition gets the token.
func (l *Lock) giveBack(ctx context.Context, granted *permit, acquisition map[string]any) {
	ctx, cancel := context.WithTimeout(ctx, l.ttl)
	defer cancel()
	var err error
	if granted == nil {
		granted, err = l.operate(ctx, "acquire", acquisition, request{})
	}
	if err == nil && granted.Acquired {
		_, err = l.operate(ctx, "release", map[string]any{"slot": granted.Slot, "token": granted.Token}, request{})
	}
	if err != nil {
		l.transport.Logger.Warn("queen: cannot release a lock, so it may be held until it expires", "lock", l.name, "error", err)
	}
}

// awaitAcquisitions gives those releases a short time before the client closes.
func (c *Client) awaitAcquisitions() {
	timeout := time.After(stopGrace)
	for done := range c.acquisitions.Range {
		select {
		case <-done.(<-chan struct{}):
		case <-timeout:
			return
		}
	}
}
