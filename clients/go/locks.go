package queen

import (
	"cmp"
	"context"
	"encoding/json"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const releaseGrace = 5 * time.Second

// LockOptions configure [Client.Lock].
type LockOptions struct {
	// TTL is rounded up to seconds. The default is 30 seconds.
	TTL time.Duration
	// Limit is the number of permits of a semaphore. The default is 1.
	Limit int
	// Wait makes the call wait for a permit until its context ends.
	// A job that another lock guards gives way after at most the TTL, which ends a deadlock.
	// The error then wraps a [Retry] that does not count towards maxDeliveries, and the handler should return it.
	// That time doubles whenever it happens, until the context ends first.
	Wait bool
	// Renew renews the lock in the background until it is released or lost, or the client is closed.
	Renew bool
}

// A Lock is a held lock, or one permit of a semaphore (rule L1). It expires after its TTL unless it is renewed.
type Lock struct {
	transport   *transport
	name, owner string
	ttl         time.Duration
	permit      atomic.Pointer[permit]
	// A renewal changes the token, so it takes turns with everything that sends the token.
	turn chan struct{}
	// ctx ends the renewals.
	ctx    context.Context
	end    context.CancelCauseFunc
	expiry *time.Timer
	// work is the holder's context. It ends before ctx if the release waits for a job.
	work    context.Context
	endWork context.CancelFunc

	mu sync.Mutex
	// pins counts the unsettled jobs that it guards.
	pins       int
	isReleased bool
}

type permit struct {
	Acquired, Renewed bool
	Slot, Token       uint64
	Guard             json.RawMessage
	sentAt            time.Time
}

// Lock takes a lock. The error is [ErrConflict] if it is held, unless options.Wait is set.
//
// The end of ctx does not end the lock. However, if ctx derives from that of a running handler, the
// job's cancellation ends the lock's context and its renewals, unless it came before the call.
// A lock that is granted after ctx has ended is released in the background.
func (c *Client) Lock(ctx context.Context, name string, options LockOptions) (*Lock, error) {
	if options.TTL < 0 || options.Limit < 0 {
		return nil, invalid("the TTL and the limit of a lock must not be negative")
	}
	if err := checkNames(name); err != nil {
		return nil, err
	}
	seconds := min(roundUp(cmp.Or(options.TTL, 30*time.Second), time.Second), 1<<31-1)
	// With the same owner, a repetition gets the permit of the first attempt.
	lock := &Lock{transport: c.transport, name: name, owner: newID(), ttl: time.Duration(seconds) * time.Second}
	fields := map[string]any{"owner": lock.owner, "ttlSeconds": seconds, "limit": cmp.Or(options.Limit, 1)}
	job, _ := ctx.Value(jobKey{}).(*jobContext)
	// A handler that is already cancelled takes the lock to clean up.
	followsJob := job != nil && job.Err() == nil
	wait, attempt := lockWait{lock: name}, 0
	if job != nil {
		wait.messageID, attempt = job.messageID, job.attempt
	}
	limit, retryAt := wait.begin(lock.ttl, attempt)
	for {
		granted, err := c.acquire(ctx, lock, fields)
		if err != nil {
			return nil, err
		}
		if granted.Acquired {
			lock.permit.Store(granted)
			break
		}
		if job != nil && job.tx.defersRelease(name) {
			return nil, newError(ErrConflict, "the lock %q guards this job, and is held until its commit", name).withCode("held")
		}
		pause := 50*time.Millisecond + rand.N(200*time.Millisecond)
		if options.Wait && job != nil && job.tx.isGuarded() {
			if pause = min(pause, time.Until(retryAt)); pause <= 0 {
				const text = "the lock %q is held, perhaps by a job that waits for a guard of this one"
				return nil, newError(ErrConflict, text, name).withCode("held").withCause(wait.giveWay(limit))
			}
		}
		if !options.Wait || !sleep(ctx, pause) {
			return nil, newError(ErrConflict, "the lock %q is held", name).withCode("held").withCause(ctx.Err())
		}
	}
	lock.turn = make(chan struct{}, 1)
	lock.ctx, lock.end = context.WithCancelCause(context.WithoutCancel(ctx))
	lock.expiry = time.AfterFunc(time.Until(cancelTime(lock.permit.Load().sentAt, lock.ttl)), func() { lock.end(ErrLockLost) })
	lock.work, lock.endWork = context.WithCancel(lock.ctx)
	if followsJob {
		job.adopt(lock)
	}
	if options.Renew {
		go lock.keep()
	}
	return lock, nil
}

// Token returns the fencing token, which increases with every grant and renewal.
func (l *Lock) Token() uint64 { return l.permit.Load().Token }

// Context ends when the lock is released. It ends with the cause [ErrLockLost] when a renewal finds the lock lost,
// or when 80% of the TTL has passed without one. Do the work that the lock protects under it.
// If a handler took the lock, it also ends with the cause of that job's cancellation.
func (l *Lock) Context() context.Context { return l.work }

// Renew starts the TTL again. The error is [ErrLockLost] if the lock is lost.
func (l *Lock) Renew(ctx context.Context) error { return l.renew(ctx, request{}) }

// Release releases the lock, unless it is lost. It continues for up to 5 seconds after ctx has ended, so that a
// deferred call works during a shutdown.
//
// If the lock guards a running job, it returns at once. The worker then releases the lock when that
// job has committed or failed.
func (l *Lock) Release(ctx context.Context) error {
	l.endWork()
	l.mu.Lock()
	l.isReleased = true
	isDeferred := l.pins > 0
	l.mu.Unlock()
	if isDeferred {
		return nil
	}
	lasting, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { sleep(lasting, releaseGrace); cancel() })()
	ctx = lasting
	l.expiry.Stop()
	l.end(nil)
	giveBack, err := takeTurns(ctx, []*Lock{l})
	if err != nil {
		return err
	}
	defer giveBack()
	held := l.permit.Load()
	_, err = l.operate(ctx, "release", map[string]any{"slot": held.Slot, "token": held.Token}, request{needsPermit: true})
	return err
}

func (l *Lock) renew(ctx context.Context, limits request) error {
	giveBack, err := takeTurns(ctx, []*Lock{l})
	if err != nil {
		return err
	}
	defer giveBack()
	held := l.permit.Load()
	fields := map[string]any{"slot": held.Slot, "token": held.Token, "owner": l.owner, "ttlSeconds": int64(l.ttl.Seconds())}
	granted, err := l.operate(ctx, "renew", fields, limits)
	if err != nil {
		return err
	}
	if !granted.Renewed {
		l.end(ErrLockLost)
		return ErrLockLost
	}
	l.permit.Store(granted)
	l.expiry.Reset(time.Until(cancelTime(granted.sentAt, l.ttl)))
	return nil
}

func (l *Lock) keep() {
	limits := renewalLimits(l.transport, l.ttl)
	// A release lets a running attempt finish, because it needs the token that this may return.
	limits.stop = l.ctx
	for sleep(l.ctx, time.Until(l.permit.Load().sentAt.Add(l.ttl/3))) {
		if err := l.renew(l.transport.alive, limits); l.transport.alive.Err() != nil {
			l.end(ErrLockLost)
		} else if err != nil && l.ctx.Err() == nil {
			l.transport.Logger.Warn("queen: cannot renew a lock", "lock", l.name, "error", err)
			sleep(l.ctx, l.ttl/10)
		}
	}
}

func (l *Lock) operate(ctx context.Context, op string, fields map[string]any, call request) (*permit, error) {
	fields["op"], fields["name"] = op, l.name
	var response struct{ Results []permit }
	call.path, call.body = "/api/v1/locks", mustEncode([]any{fields})
	call.accept = into(&response, func() bool { return len(response.Results) == 1 })
	sent, err := l.transport.send(ctx, call)
	if err != nil {
		return nil, err
	}
	response.Results[0].sentAt = sent.sentAt
	return &response.Results[0], nil
}

// guardedTimeout limits an attempt that keeps the locks from being renewed. It is 0 without locks.
func guardedTimeout(locks []*Lock) (timeout time.Duration) {
	for _, lock := range locks {
		timeout = min(cmp.Or(timeout, forever), renewalLimits(lock.transport, lock.ttl).timeout)
	}
	return timeout
}

// takeTurns keeps the locks from being renewed. All callers take them in one order, so that none waits for another.
func takeTurns(ctx context.Context, locks []*Lock) (giveBack func(), err error) {
	var taken []*Lock
	giveBack = func() {
		for _, lock := range taken {
			<-lock.turn
		}
	}
	for _, lock := range slices.SortedFunc(slices.Values(locks), func(a, b *Lock) int { return strings.Compare(a.owner, b.owner) }) {
		select {
		case lock.turn <- struct{}{}:
			taken = append(taken, lock)
		case <-ctx.Done():
			giveBack()
			return nil, newError(ErrUnavailable, "the lock %q was busy: %v", lock.name, ctx.Err()).withCause(ctx.Err())
		}
	}
	return giveBack, nil
}
