package queen

import (
	"context"
	"slices"
	"sync"
)

type jobKey struct{}

// A jobContext is a handler's context. It passes the job's cancellation on to the locks that the
// handler takes, but not its normal end, which a lock may outlive (rule L1).
type jobContext struct {
	context.Context
	tx        *Tx
	messageID string
	attempt   int

	mu       sync.Mutex
	locks    []*Lock
	isClosed bool
}

func (j *jobContext) Value(key any) any {
	if key == (jobKey{}) {
		return j
	}
	return j.Context.Value(key)
}

func (j *jobContext) adopt(lock *Lock) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.isClosed {
		return
	}
	if j.locks == nil {
		context.AfterFunc(j.Context, func() {
			j.mu.Lock()
			defer j.mu.Unlock()
			j.passCancellation()
		})
	}
	j.locks = append(slices.DeleteFunc(j.locks, func(it *Lock) bool { return it.ctx.Err() != nil }), lock)
	j.passCancellation()
}

// close is called when the handler has returned.
func (j *jobContext) close() (hadLocks bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.passCancellation()
	hadLocks, j.locks, j.isClosed = j.locks != nil, nil, true
	return hadLocks
}

func (j *jobContext) passCancellation() {
	for _, lock := range j.locks {
		if cause := context.Cause(j.Context); cause != nil {
			lock.end(cause)
		}
	}
}

// pin defers the lock's release until unpin. It fails if the holder has already asked for that.
func (l *Lock) pin() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.isReleased {
		l.pins++
	}
	return !l.isReleased
}

// unpin carries out the releases that have waited for a job (rule L2).
func unpin(locks []*Lock) {
	for _, l := range locks {
		l.mu.Lock()
		l.pins--
		isDue := l.isReleased && l.pins == 0
		l.mu.Unlock()
		if !isDue {
			continue
		}
		// This context has ended, so the release takes at most its grace period.
		if err := l.Release(l.work); err != nil {
			l.transport.Logger.Warn("queen: cannot release a lock, so it is held until it expires", "lock", l.name, "error", err)
		}
	}
}

// takePins removes the pins of all guards but the first kept ones.
func (tx *Tx) takePins(kept int) (taken []*Lock) {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	for _, lock := range tx.guards[min(kept, len(tx.guards)):] {
		if slices.Contains(tx.pins, lock) {
			tx.pins = without(tx.pins, lock)
			taken = append(taken, lock)
		}
	}
	return taken
}

// isGuarded reports whether a running job holds a lock until its commit (rule L3).
func (tx *Tx) isGuarded() bool {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return !tx.isClosed && len(tx.pins) > 0
}

// defersRelease reports whether a job that waited for this lock would wait for its own commit.
func (tx *Tx) defersRelease(name string) bool {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return slices.ContainsFunc(tx.pins, func(it *Lock) bool { return it.name == name && it.work.Err() != nil })
}
