package queen

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// lease covers the partitions of one pop (rule W4).
//
// The broker starts a lease at some time between a request and its response. The worker therefore counts from before it
// sent the request, and compares no times with the broker.
type lease struct {
	*consumer
	id         string
	lanes      []*lane
	receivedAt time.Time
	// startWithinMs, unless it is 0, is the time from receivedAt after which no job starts (rule W32).
	startWithinMs int64
	// ctx ends when the lease is lost, or has no more lanes.
	ctx     context.Context
	end     context.CancelCauseFunc
	running sync.WaitGroup
	// hasLeftovers tells that a lane has ended with messages that the broker may still hold. The other lanes then
	// start no more jobs, so that the release does not wait for them.
	hasLeftovers atomic.Bool
	// isAbandoned tells that a handler has outlasted the stop timeout.
	isAbandoned atomic.Bool

	state sync.Mutex
	// sentAt is when the request was sent that granted or last renewed the lease.
	sentAt time.Time
	// renewed is closed at the next renewal.
	renewed chan struct{}
	// leftovers has the lanes that wait for a release.
	leftovers []*lane
	// started has the jobs whose handlers were cancelled (rule W33).
	started []leasedJob
	// releasing is held during the release of some partitions.
	releasing sync.Mutex
}

// renewal is the response to one. Held is empty if the lease has ended.
type renewal struct {
	Renewed   *int
	Cancelled []struct {
		PartitionID string
		Offset      uint64
	}
	Held []heldPart
}

// heldPart is a partition under a lease, or with an Offset one job of a line.
type heldPart struct {
	PartitionID string
	Offset      *uint64
}

func (l *lane) isIn(held heldPart) bool {
	return held.PartitionID == l.partitionID && (!l.isSeparate || held.Offset == nil || *held.Offset == l.first)
}

func (c *consumer) newLease(id string, sentAt time.Time) *lease {
	l := &lease{consumer: c, id: id, receivedAt: time.Now(), sentAt: sentAt, renewed: make(chan struct{})}
	l.ctx, l.end = context.WithCancelCause(c.jobs)
	return l
}

// cancelTime is when the holder of a lease or a lock must stop without a renewal.
func cancelTime(sentAt time.Time, length time.Duration) time.Time { return sentAt.Add(length / 5 * 4) }

// renewalLimits leave time for several attempts before that.
func renewalLimits(t *transport, length time.Duration) request {
	timeout := min(max(length/5, 500*time.Millisecond), t.Timeout)
	return request{timeout: timeout, pauseMax: min(length/10, pauseMax), deadline: time.Now().Add(forever)}
}

func (l *lease) run() {
	defer l.leaseEnded()
	l.running.Add(len(l.lanes))
	// Most leases end before their first renewal, and need no goroutine for it.
	keeper := time.AfterFunc(time.Until(l.dueAt()), l.keep)
	// Lanes get their slots in order, so the last is a spare if any is.
	if last := l.lanes[len(l.lanes)-1]; last.turn != nil {
		defer time.AfterFunc(time.Until(last.since.Add(spareWindow)), l.dropOwnSpares).Stop()
	}
	for _, lane := range l.lanes {
		go lane.run()
	}
	l.running.Wait()
	keeper.Stop()
	l.end(nil)
	if l.isAbandoned.Load() {
		l.releasePartitions()
	} else if l.hasLeftovers.Load() {
		l.release()
	}
}

func (l *lease) lastSentAt() time.Time {
	l.state.Lock()
	defer l.state.Unlock()
	return l.sentAt
}

func (l *lease) dueAt() time.Time { return l.lastSentAt().Add(l.options.Lease / 3) }

// expiry is the earliest time at which the broker can let the lease expire.
func (l *lease) expiry() time.Time { return l.lastSentAt().Add(l.options.Lease) }

// isTooLate reports whether a job of the lease has expired, so that none may start.
func (l *lease) isTooLate() bool {
	return l.startWithinMs > 0 && time.Since(l.receivedAt).Milliseconds() >= l.startWithinMs
}

// confirm waits for the renewal if one is due. A long poll or a slow response can use up much of a lease.
func (l *lease) confirm() {
	l.state.Lock()
	isDue, renewed := time.Since(l.sentAt) >= l.options.Lease/3, l.renewed
	l.state.Unlock()
	if isDue {
		select {
		case <-renewed:
		case <-l.ctx.Done():
		case <-l.stopping.Done():
		}
	}
}

// keep renews the lease until it has ended.
func (l *lease) keep() {
	cancelAt := cancelTime(l.lastSentAt(), l.options.Lease)
	if !slices.ContainsFunc(l.lanes, func(lane *lane) bool { return lane.hasStarted.Load() }) {
		// No handler starts before the renewal, so none needs to be cancelled.
		cancelAt = cancelTime(time.Now(), l.options.Lease)
	}
	for l.renew(cancelAt) && sleep(l.ctx, time.Until(l.dueAt())) {
		cancelAt = cancelTime(l.lastSentAt(), l.options.Lease)
	}
	l.end(ErrLeaseLost)
}

func (l *lease) renew(cancelAt time.Time) bool {
	ctx, cancel := context.WithDeadline(l.ctx, cancelAt)
	defer cancel()
	var response renewal
	call := renewalLimits(l.transport, l.options.Lease)
	call.path, call.failed = "/api/v1/lease/"+segment(l.id)+"/extend", func(err *Error) {
		if l.ctx.Err() == nil {
			l.report(err)
		}
	}
	call.body = mustEncode(map[string]int{"seconds": int(l.options.Lease.Seconds())})
	call.accept = into(&response, func() bool { return response.Renewed != nil })
	for {
		if sent, err := l.transport.call(ctx, call); err == nil {
			return l.apply(response, sent.sentAt)
		}
		// A refusal does not end the lease, and the next token may be accepted.
		if !sleep(ctx, call.pauseMax) {
			return false
		}
	}
}

// apply reports whether the lease lives.
func (l *lease) apply(response renewal, sentAt time.Time) bool {
	for _, lane := range l.lanes {
		for _, message := range response.Cancelled {
			if message.PartitionID == lane.partitionID {
				lane.withdraw(message.Offset)
			}
		}
		if !slices.ContainsFunc(response.Held, lane.isIn) {
			lane.cancel(ErrLeaseLost)
		}
	}
	if len(response.Held) == 0 {
		return false
	}
	l.state.Lock()
	defer l.state.Unlock()
	close(l.renewed)
	l.sentAt, l.renewed = sentAt, make(chan struct{})
	return true
}
