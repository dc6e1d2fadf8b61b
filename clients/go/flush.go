package queen

import (
	"cmp"
	"context"
	"errors"
	"fmt"
)

// submissions follows the pushes that Submit has accepted. The producer's mutex guards it.
type submissions struct {
	accepted          uint64
	pending, failures int
	firstFailure      error
	flushes           []*flush
}

// A flush waits for the submissions with numbers up to last.
type flush struct {
	last    uint64
	pending int
	done    chan struct{}
}

// Flush waits for the messages and jobs that [Client.Submit] and [Kind.Submit] have accepted so far. If any have failed, the
// error has their number, and wraps the first [Error]. Each failure is reported by one call only.
// It also works after [Client.Close]. If ctx ends first, the messages are still sent.
func (c *Client) Flush(ctx context.Context) error {
	return joinErrors(c.producer.flush(ctx), c.enqueuer.flush(ctx))
}

// joinErrors wraps the errors only if there are two.
func joinErrors(first, second error) error {
	if first == nil || second == nil || first == second {
		return cmp.Or(first, second)
	}
	return errors.Join(first, second)
}

func (p *producer) flush(ctx context.Context) error {
	s := &p.submissions
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.pending > 0 {
		f := &flush{last: s.accepted, pending: s.pending, done: make(chan struct{})}
		s.flushes = append(s.flushes, f)
		p.mu.Unlock()
		select {
		case <-f.done:
		case <-ctx.Done():
		}
		p.mu.Lock()
		if s.flushes = without(s.flushes, f); f.pending > 0 {
			return ctx.Err()
		}
	}
	if s.failures == 0 {
		return nil
	}
	err := fmt.Errorf("queen: %d of the submitted pushes failed, the first with: %w", s.failures, s.firstFailure)
	s.failures, s.firstFailure = 0, nil
	p.unread.clear()
	return err
}

// add returns the number of a new submission.
func (s *submissions) add() uint64 {
	s.accepted++
	s.pending++
	return s.accepted
}

func (s *submissions) failed(err error) {
	if s.failures++; s.failures == 1 {
		s.firstFailure = err
	}
}

func (s *submissions) settled(number uint64) {
	s.pending--
	for _, f := range s.flushes {
		if number <= f.last {
			if f.pending--; f.pending == 0 {
				close(f.done)
			}
		}
	}
}
