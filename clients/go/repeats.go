package queen

import (
	"context"
	"slices"
	"sync"
	"time"
)

// repeats has the calls that wait to be repeated. They leave their sender, so that they hold up only
// the calls that must follow them, and they share one request at a time, so that an outage causes few
// (rule R14). The owner's mutex guards it, and is held in the owner's functions.
type repeats[T any] struct {
	mu        *sync.Mutex
	transport *transport
	countMax  int
	measure   func(T) (size int, deadline time.Time)
	// prune ends the calls that are over, and returns the others.
	prune func([]T) []T
	// send tries each URL at most once.
	send func([]T)
	// idle is called when no call is left. It may be nil.
	idle func()

	waiting []*callGroup[T]
	// change is set while the goroutine runs.
	change chan struct{}
}

// A callGroup has calls that are repeated together and in order. They need no order with those of another group.
type callGroup[T any] struct {
	calls []T
	// The broker can refuse a whole request because of one topic, such as a queue of its pushes.
	topic  string
	pauses backoff
	dueAt  time.Time
}

func (r *repeats[T]) add(topic string, calls []T) {
	group := &callGroup[T]{calls: calls, topic: topic, pauses: backoff{longest: pauseMax}}
	group.dueAt = time.Now().Add(group.pauses.longer())
	if r.waiting = append(r.waiting, group); !r.isRunning() {
		r.change = make(chan struct{}, 1)
		go r.run()
	}
	r.wake()
}

func (r *repeats[T]) isRunning() bool { return r.change != nil }

// wake prunes the calls soon.
func (r *repeats[T]) wake() {
	select {
	case r.change <- struct{}{}:
	default:
	}
}

func (r *repeats[T]) run() {
	r.mu.Lock()
	defer r.mu.Unlock()
	// After a success the outage may be over, so the next request takes all topics.
	hasSucceeded := false
	for r.waiting = r.pruned(r.waiting); len(r.waiting) > 0; r.waiting = r.pruned(r.waiting) {
		first := slices.MinFunc(r.waiting, func(a, b *callGroup[T]) int { return a.dueAt.Compare(b.dueAt) })
		if time.Now().Before(first.dueAt) && r.transport.alive.Err() == nil {
			r.await(first.dueAt)
			continue
		}
		taken, calls := r.take(first, hasSucceeded)
		isMixed := slices.ContainsFunc(taken, func(it *callGroup[T]) bool { return it.topic != first.topic })
		r.send(calls)
		left := r.pruned(taken)
		for _, group := range left {
			// Another topic may have been the cause, so the groups of a mixed request keep their turn.
			if !isMixed {
				group.dueAt = time.Now().Add(group.pauses.longer())
			}
		}
		if r.waiting, hasSucceeded = append(r.waiting, left...), len(left) == 0; !hasSucceeded {
			pauseSender(r.transport.alive, r.mu)
		}
	}
	if r.change = nil; r.idle != nil {
		r.idle()
	}
}

// await returns at dueAt, at an earlier deadline, or after a change. It releases the mutex meanwhile.
func (r *repeats[T]) await(dueAt time.Time) {
	for _, group := range r.waiting {
		if _, deadline := r.measure(group.calls[0]); deadline.Before(dueAt) {
			dueAt = deadline
		}
	}
	timer, change := time.NewTimer(time.Until(dueAt)), r.change
	defer timer.Stop()
	r.mu.Unlock()
	defer r.mu.Lock()
	select {
	case <-timer.C:
	case <-change:
	case <-r.transport.alive.Done():
	}
}

func (r *repeats[T]) pruned(groups []*callGroup[T]) []*callGroup[T] {
	return slices.DeleteFunc(groups, func(group *callGroup[T]) bool {
		group.calls = r.prune(group.calls)
		return len(group.calls) == 0
	})
}

// take returns the groups of the next request. Those that are not due yet go with first if they fit.
func (r *repeats[T]) take(first *callGroup[T], takesAllTopics bool) (taken []*callGroup[T], calls []T) {
	size := 0
	add := func(group *callGroup[T]) bool {
		for _, call := range group.calls {
			own, _ := r.measure(call)
			size += own + 1
		}
		fits := group == first || (len(calls)+len(group.calls) <= r.countMax && size <= requestBytesMax)
		if fits {
			taken, calls = append(taken, group), append(calls, group.calls...)
		}
		return fits
	}
	add(first)
	r.waiting = slices.DeleteFunc(r.waiting, func(group *callGroup[T]) bool {
		return group == first || ((takesAllTopics || group.topic == first.topic) && size <= requestBytesMax && add(group))
	})
	return taken, calls
}

// pauseSender keeps a sender for the shortest pause after a failure. Without that, an outage would get
// a request for each new call. It releases mu meanwhile.
func pauseSender(ctx context.Context, mu *sync.Mutex) {
	mu.Unlock()
	defer mu.Lock()
	sleep(ctx, new(backoff).longer())
}

// yielding tells when a call returns instead of pausing, so that it can be repeated with others.
// The pause after a 429 is always taken by the call.
type yielding int

const (
	yieldNever yielding = iota
	// yieldAfterError needs an error response. If no node responds, no other call could succeed either.
	yieldAfterError
	yieldAlways
)

// firstYielding is for a call's first request. Without a limit on senders, a pause holds up no other call.
func (t *transport) firstYielding() yielding {
	if t.BatchSize == 1 {
		return yieldNever
	}
	return yieldAfterError
}
