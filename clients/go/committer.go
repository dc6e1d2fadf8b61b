package queen

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"
)

// A txCall is a transaction whose caller waits for the committer.
type txCall struct {
	ctx       context.Context
	deadline  time.Time
	body      []byte
	targets   []target
	hasPushes bool
	// isComplete tests the response.
	isComplete func(*decision) bool

	// The committer's mutex guards the rest. done is closed when the broker has decided.
	done   chan struct{}
	result operationResults
	// err is final if done is closed. Otherwise it is the latest failure, if there was one.
	err *Error
	// isOver means that the caller has its result, or has left.
	isOver bool
	// sending is set during an attempt, and isUncertain after one that may have committed.
	sending     *sharedAttempt
	isUncertain bool
	// isReleased means that later calls may have its targets.
	isReleased bool
}

// committer sends the transactions that have neither an ack nor a guard, in shared requests (rule T1).
type committer struct {
	transport *transport
	batchSize int

	mu      sync.Mutex
	order   txOrder
	repeats repeats[*txCall]
	senders int
	// isSenderDue is true while a sender has yet to take its first batch.
	isSenderDue bool
}

func newCommitter(t *transport) *committer {
	c := &committer{transport: t, batchSize: min(t.BatchSize, transactionsMax), order: txOrder{taken: map[target]int{}}}
	c.repeats = repeats[*txCall]{
		mu: &c.mu, transport: t, countMax: c.batchSize,
		measure: func(call *txCall) (int, time.Time) { return len(call.body), call.deadline },
		prune: func(calls []*txCall) []*txCall {
			left := c.keepWanted(calls)
			if len(left) < len(calls) {
				c.dispatch()
			}
			return left
		},
		send: func(calls []*txCall) { c.store(calls, yieldAlways) },
	}
	return c
}

func (c *committer) commit(ctx context.Context, w writes) (operationResults, *Error) {
	call := &txCall{ctx: ctx, body: w.body(nil), targets: w.targets(), hasPushes: len(w.pushes) > 0, done: make(chan struct{})}
	call.isComplete, call.deadline = w.completeness(), time.Now().Add(c.transport.Deadline)
	var expired <-chan time.Time
	if own, ok := ctx.Deadline(); ok && own.Before(call.deadline) {
		call.deadline = own
	} else {
		timer := time.NewTimer(c.transport.Deadline)
		defer timer.Stop()
		expired = timer.C
	}
	c.mu.Lock()
	if c.order.waiting = append(c.order.waiting, call); !c.order.isBehindRequest(call) {
		c.dispatch()
	}
	c.mu.Unlock()
	select {
	case <-call.done:
	case <-ctx.Done():
		c.leave(call)
	case <-expired:
		c.leave(call)
	}
	return call.result, call.err
}

// leave ends a call without a decision. A running attempt continues, and keeps the call's targets.
func (c *committer) leave(call *txCall) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if call.isOver {
		return
	}
	err := *cmp.Or(call.err, notSent())
	if call.sending != nil {
		call.sending.callerLeft(cmp.Or(call.ctx.Err(), context.DeadlineExceeded))
		if call.isUncertain = true; call.err == nil {
			err.text = "the call ended before its response arrived"
		}
	}
	err.addEnd(call.ctx)
	call.fail(&err)
	c.repeats.wake()
	// Only a call with several targets can hold back one that has no other reason to wait.
	if c.order.waiting = without(c.order.waiting, call); len(call.targets) > 1 {
		c.dispatch()
	}
}

func (c *committer) dispatch() {
	if len(c.order.waiting) > 0 && !c.isSenderDue && (c.senders < 2 || c.batchSize == 1) {
		c.senders, c.isSenderDue = c.senders+1, true
		go c.send()
	}
}

// send runs until no waiting call may be sent.
func (c *committer) send() {
	growSenderStack()
	c.mu.Lock()
	defer c.mu.Unlock()
	for isFirst := true; ; isFirst = false {
		gather(&c.mu, c.batchSize, func() int { return len(c.order.waiting) })
		c.isSenderDue = c.isSenderDue && !isFirst
		batch := c.order.take(c.batchSize)
		if len(batch) == 0 {
			c.senders--
			return
		}
		left, isPaused := c.store(batch, c.transport.firstYielding())
		if len(left) > 0 {
			c.repeats.add("", left)
		}
		if isPaused {
			pauseSender(c.transport.alive, &c.mu)
		}
	}
}

// store sends calls until each is decided or no longer wanted, and returns those that have to be
// repeated after a pause. isPaused tells that their whole request has failed. It releases the mutex meanwhile.
func (c *committer) store(calls []*txCall, yields yielding) (left []*txCall, isPaused bool) {
	for calls = c.keepWanted(calls); len(calls) > 0; calls = c.keepWanted(calls) {
		c.dispatch()
		outcomes, sent, err := c.post(calls, yields)
		switch {
		case err == nil:
			for index, call := range calls {
				call.settle(outcomes[index])
			}
			return c.keepWanted(calls), false
		case sent.isPaused:
			return c.keepWanted(calls), true
		case err.kind == ErrUnavailable || err.kind == errWithdrawn:
			// Some callers have left, and the others continue without them.
		case len(calls) > 1 && err.kind != ErrUnauthorized:
			return c.storeEach(calls, yields), false
		default:
			for _, call := range calls {
				call.fail(err)
			}
		}
	}
	return nil, false
}

// storeEach sends each call alone. A call stays behind an earlier one for its target that has to be repeated.
func (c *committer) storeEach(calls []*txCall, yields yielding) (left []*txCall) {
	blocked := map[target]bool{}
	for _, call := range calls {
		if !slices.ContainsFunc(call.targets, func(it target) bool { return blocked[it] }) {
			if waiting, _ := c.store([]*txCall{call}, yields); len(waiting) == 0 {
				continue
			}
			pauseSender(c.transport.alive, &c.mu)
		}
		for _, it := range call.targets {
			blocked[it] = true
		}
		left = append(left, call)
	}
	return left
}

// keepWanted releases the calls that are not sent again, and returns the others.
func (c *committer) keepWanted(calls []*txCall) []*txCall {
	return slices.DeleteFunc(calls, func(call *txCall) bool {
		if !call.isReleased && call.isUnwanted() {
			call.isReleased = true
			c.order.release(call)
		}
		return call.isReleased
	})
}

// post repeats one request until it has a response or a final refusal, or until it yields or a caller has left.
func (c *committer) post(calls []*txCall, yields yielding) (outcomes []txOutcome, sent reply, err *Error) {
	c.mu.Unlock()
	ctx, r := context.Background(), c.requestFor(calls)
	if r.yields = yields; len(calls) == 1 {
		outcomes = make([]txOutcome, 1)
		ctx, r.path, r.body = context.WithoutCancel(calls[0].ctx), transactionPath, calls[0].body
		r.accept = into(&outcomes[0].decision, func() bool { return calls[0].isComplete(&outcomes[0].decision) })
	} else {
		bodies := make([][]byte, len(calls))
		for index, call := range calls {
			bodies[index] = call.body
		}
		r.path, r.body = txBatchPath, list(txBatchStart, bodies, txBatchEnd)
		r.accept = func(text []byte) bool {
			var elements []element
			if outcomes = nil; into(&elements, func() bool { return len(elements) == len(calls) })(text) {
				for index, it := range elements {
					outcomes = append(outcomes, it.outcome(calls[index].isComplete))
				}
			}
			return outcomes != nil
		}
	}
	sent, err = c.transport.call(ctx, r)
	c.mu.Lock()
	for _, call := range calls {
		call.sending = nil
	}
	return outcomes, sent, err
}

// requestFor returns a request that records its attempts in the calls, and lasts as long as any of them.
func (c *committer) requestFor(calls []*txCall) request {
	r := request{check: checkStrict, shared: new(sharedAttempt)}
	r.deadline = slices.MaxFunc(calls, func(a, b *txCall) int { return a.deadline.Compare(b.deadline) }).deadline
	areWanted := func(sending *sharedAttempt) bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		if slices.ContainsFunc(calls, (*txCall).isUnwanted) {
			return false
		}
		for _, call := range calls {
			call.sending = sending
		}
		return true
	}
	r.begin = func() bool { return areWanted(nil) }
	r.confirm = func() bool { return areWanted(r.shared) }
	r.failed = func(err *Error) {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, call := range calls {
			if call.sending = nil; err.kind == ErrUnavailable {
				call.note(err)
			}
		}
	}
	return r
}

// isUnwanted does not wait for a caller to notice that its time is over.
func (call *txCall) isUnwanted() bool {
	return call.isOver || call.ctx.Err() != nil || !time.Now().Before(call.deadline)
}

// settle ends the call, unless its outcome is a transient failure.
func (call *txCall) settle(outcome txOutcome) {
	switch {
	case call.isOver:
	case outcome.err == nil:
		call.end(outcome.decision.result())
	case outcome.err.kind == ErrUnavailable:
		call.note(outcome.err)
	default:
		call.fail(outcome.err)
	}
}

// note records a transient failure.
func (call *txCall) note(err *Error) {
	if !call.isOver {
		copied := *err
		call.err, call.isUncertain = &copied, call.isUncertain || err.MayHaveTakenEffect
	}
}

func (call *txCall) fail(shared *Error) {
	if !call.isOver {
		err := *shared
		err.MayHaveTakenEffect = err.MayHaveTakenEffect || call.isUncertain
		call.end(nil, &err)
	}
}

func (call *txCall) end(result operationResults, err *Error) {
	call.isOver, call.result, call.err = true, result, err
	close(call.done)
}
