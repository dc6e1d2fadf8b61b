package queen

import (
	"cmp"
	"context"
	"runtime"
	"slices"
	"sync"
	"time"
)

const (
	requestBytesMax = 1 << 20
	// A node is near for nearFor after it has responded to a push within nearWithin. A second request
	// then costs more than it gains, until so many partitions wait or the first has lasted stallAfter.
	nearWithin       = 5 * time.Millisecond
	nearFor          = time.Second
	secondPartitions = 64
	stallAfter       = 20 * time.Millisecond
)

// A partitionKey names the calls that keep their order. For a job, it is from [jobFields.orderKey].
type partitionKey struct{ queue, partition string }

// A Receipt is a push on its way to the broker.
type Receipt struct {
	key                   partitionKey
	id                    string
	json                  []byte
	isGenerated, isLogged bool
	hasHeaders            bool
	deadline              time.Time

	// done is closed when pushed or err is set.
	done   chan struct{}
	pushed Pushed
	err    error
	// These complete pushed for a job.
	hasOffset bool
	timerKey  string
	// markRead is set with the err of a submitted push.
	markRead func()

	// The producer's mutex guards the rest.
	// admitted is closed when a push that had to wait has room.
	admitted chan struct{}
	// isSettled means that it is not sent again. A caller that has given up can have its result before that.
	hasRoom, isSettled, hasResult bool
	// isSending is true during an attempt, and isUncertain after one that may have stored it.
	isSending, isUncertain bool
	// attempt is that of its latest request.
	attempt *sharedAttempt
	// failure is that of its latest request, while it waits to be repeated.
	failure *Error
	// number counts the submitted pushes.
	number uint64
}

// producer buffers pushes, and sends them in shared requests (rules P1 to P10).
// A client has one for plain messages and one for jobs, which differ only in their routes.
type producer struct {
	transport *transport
	route     route

	mu sync.Mutex
	// drained is signalled when the last sender has ended.
	drained sync.Cond
	// waiting has the pushes for which the buffer has no room, in order.
	waiting      []*Receipt
	count, bytes int
	// buffered has the pushes that are in no request. It has an entry for each partition that is ready, in a request, or waiting for a repetition.
	buffered map[partitionKey][]*Receipt
	ready    []partitionKey
	repeats  repeats[*Receipt]
	// requests counts the senders that have a batch.
	senders, requests int
	nearUntil         time.Time
	pacer             pacer
	// isSenderDue is true while a sender has yet to take its first batch.
	isSenderDue, isClosed bool
	submissions           submissions
	unread                unread
}

func newProducer(t *transport, route route) *producer {
	p := &producer{transport: t, route: route, buffered: map[partitionKey][]*Receipt{}}
	p.drained.L = &p.mu
	p.pacer = pacer{mu: &p.mu, dispatch: p.dispatch, limit: stallAfter}
	p.repeats = repeats[*Receipt]{
		mu: &p.mu, transport: t, countMax: t.BatchSize, prune: p.prune, idle: p.drained.Broadcast,
		measure: func(r *Receipt) (int, time.Time) { return len(r.json), r.deadline },
		send:    func(batch []*Receipt) { p.store(batch, shipment{batch, yieldAlways}) },
	}
	return p
}

// add waits for room in the buffer.
func (p *producer) add(ctx context.Context, r *Receipt) error {
	p.mu.Lock()
	switch {
	case p.isClosed:
		p.fail(r, newError(ErrClosed, "the client is closed"))
	case ctx.Err() != nil:
		p.fail(r, newError(ErrUnavailable, "the push was withdrawn: %v", ctx.Err()).withCause(ctx.Err()))
	case len(p.waiting) == 0 && p.fits(r):
		p.admit(r)
		p.dispatch()
		p.mu.Unlock()
		return nil
	default:
		r.admitted = make(chan struct{})
		p.waiting = append(p.waiting, r)
	}
	p.mu.Unlock()
	timer := time.NewTimer(time.Until(r.deadline))
	defer timer.Stop()
	select {
	case <-r.admitted:
		return nil
	case <-r.done:
	case <-ctx.Done():
	case <-timer.C:
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-r.admitted:
		return nil
	default:
	}
	if err := ctx.Err(); err != nil {
		p.fail(r, newError(ErrUnavailable, "the push was withdrawn: %v", err).withCause(err))
	} else if !r.isSettled {
		err := newError(ErrUnavailable, "the push's deadline passed while the buffer was full")
		p.fail(r, err)
		p.failAll(p.waiting[slices.Index(p.waiting, r):], r.key, behind(err))
	}
	p.waiting = without(p.waiting, r)
	p.dispatch()
	return r.err
}

func (p *producer) fits(r *Receipt) bool {
	return p.count == 0 || (p.count < p.transport.BufferSize && p.bytes+len(r.json) <= p.transport.BufferBytes)
}

func (p *producer) admit(r *Receipt) {
	if r.isLogged {
		r.number = p.submissions.add()
	}
	r.hasRoom, p.count, p.bytes = true, p.count+1, p.bytes+len(r.json)
	pushes, isKnown := p.buffered[r.key]
	p.buffered[r.key] = append(pushes, r)
	if !isKnown {
		p.ready = append(p.ready, r.key)
	}
}

// dispatch admits the pushes that have room now, and starts a sender if one is needed.
func (p *producer) dispatch() {
	for len(p.waiting) > 0 && (p.waiting[0].isSettled || p.fits(p.waiting[0])) {
		if first := p.waiting[0]; !first.isSettled {
			p.admit(first)
			close(first.admitted)
		}
		p.waiting = p.waiting[1:]
	}
	if !p.isSenderDue && (p.senders < 2 || p.transport.BatchSize == 1) && p.isRequestDue() {
		p.senders, p.isSenderDue = p.senders+1, true
		go p.send()
	}
}

// isRequestDue reports whether the ready partitions are sent now, or wait for the request in flight (rule P2).
func (p *producer) isRequestDue() bool {
	if len(p.ready) == 0 {
		return false
	}
	isBusy := len(p.ready) >= secondPartitions || p.count >= p.transport.BatchSize || p.bytes >= requestBytesMax
	isDistant := !p.pacer.startedAt.Before(p.nearUntil)
	return p.requests == 0 || isBusy || isDistant || !p.pacer.holds()
}

// await returns the error of a push, which it withdraws if ctx ends first.
func (p *producer) await(ctx context.Context, r *Receipt) error {
	select {
	case <-r.done:
	case <-ctx.Done():
		p.withdraw(r, ctx.Err())
	}
	return r.err
}

// withdraw gives r a result. A message that may have been stored is still repeated, so that no later one overtakes it.
func (p *producer) withdraw(r *Receipt, cause error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.isSending || r.isUncertain {
		err := newError(ErrUnavailable, "the push was abandoned after it had been sent: %v", cause).withCause(cause)
		err.MayHaveTakenEffect, err.ID = true, r.id
		r.isUncertain = true
		r.attempt.callerLeft(cause)
		r.resolve(Pushed{}, err)
		return
	}
	p.fail(r, newError(ErrUnavailable, "the push was withdrawn: %v", cause).withCause(cause))
	p.remove(r)
	p.repeats.wake()
	p.dispatch()
}

// remove takes a push out of the buffer. During an outage, no sender would come by to do that.
func (p *producer) remove(r *Receipt) {
	if len(p.buffered[r.key]) == 0 {
		return
	}
	p.buffered[r.key] = without(p.buffered[r.key], r)
	if len(p.buffered[r.key]) == 0 && slices.Contains(p.ready, r.key) {
		p.ready = without(p.ready, r.key)
		delete(p.buffered, r.key)
	}
}

func without[T comparable](all []T, one T) []T {
	if at := slices.Index(all, one); at >= 0 {
		return slices.Delete(all, at, at+1)
	}
	return all
}

func (p *producer) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.isClosed = true; p.senders > 0 || p.repeats.isRunning(); {
		p.drained.Wait()
	}
}

// send runs until no request is due.
func (p *producer) send() {
	growSenderStack()
	// Callers that are ready to run join the request.
	runtime.Gosched()
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.isSenderDue = false; p.isRequestDue(); {
		batch, keys := p.take()
		startedAt := p.pacer.start()
		p.requests++
		p.dispatch()
		isPaused := p.store(batch, shipment{batch, p.transport.firstYielding()})
		if time.Since(startedAt) < nearWithin {
			p.nearUntil = startedAt.Add(nearFor)
		}
		p.mu.Unlock()
		runtime.Gosched()
		p.mu.Lock()
		if isPaused {
			p.postpone(batch)
			pauseSender(p.transport.alive, &p.mu)
		} else {
			for _, key := range keys {
				p.release(key)
			}
		}
		p.dispatch()
		p.requests--
	}
	if p.senders--; p.senders == 0 {
		p.drained.Broadcast()
	}
}

// release lets a partition's later pushes be sent.
func (p *producer) release(key partitionKey) {
	if len(p.buffered[key]) > 0 {
		p.ready = append(p.ready, key)
	} else {
		delete(p.buffered, key)
	}
}

// postpone lets the unsettled pushes wait by queue, because one queue can make the broker refuse a whole request.
func (p *producer) postpone(batch []*Receipt) {
	byQueue := map[string][]*Receipt{}
	for _, r := range p.prune(batch) {
		byQueue[r.key.queue] = append(byQueue[r.key.queue], r)
	}
	for queue, pushes := range byQueue {
		p.repeats.add(queue, pushes)
	}
}

// prune fails the waiting pushes whose deadline has passed, and returns the unsettled ones.
// It releases the partitions that have none.
func (p *producer) prune(pushes []*Receipt) (left []*Receipt) {
	now, blocked := time.Now(), map[partitionKey]*Error{}
	for _, r := range pushes {
		if !r.isSettled && !now.Before(r.deadline) {
			blocked[r.key] = cmp.Or(r.failure, notSent())
			p.fail(r, blocked[r.key])
		}
	}
	for key, err := range blocked {
		p.failBehind(key, err, pushes)
	}
	if !slices.ContainsFunc(pushes, func(r *Receipt) bool { return r.isSettled }) {
		return pushes
	}
	isHeld := map[partitionKey]bool{}
	for _, r := range pushes {
		if isHeld[r.key] = isHeld[r.key] || !r.isSettled; !r.isSettled {
			left = append(left, r)
		}
	}
	for key, held := range isHeld {
		if !held {
			p.release(key)
		}
	}
	p.dispatch()
	return left
}

func (p *producer) take() (batch []*Receipt, keys []partitionKey) {
	size, expected := 0, min(len(p.ready), p.transport.BatchSize)
	batch, keys = make([]*Receipt, 0, expected), make([]partitionKey, 0, expected)
	fits := func(r *Receipt) bool {
		return len(batch) == 0 || (len(batch) < p.transport.BatchSize && size+len(r.json) < requestBytesMax)
	}
	for len(p.ready) > 0 && fits(p.buffered[p.ready[0]][0]) {
		key := p.ready[0]
		pushes := p.buffered[key]
		for len(pushes) > 0 && fits(pushes[0]) {
			batch, size, pushes = append(batch, pushes[0]), size+len(pushes[0].json)+1, pushes[1:]
		}
		p.buffered[key], p.ready, keys = pushes, p.ready[1:], append(keys, key)
	}
	return batch, keys
}

// A shipment is a batch on its way, which may take several requests.
type shipment struct {
	batch  []*Receipt
	yields yielding
}

// store settles a part of a batch, with as many requests as that takes. It releases the mutex during each.
// If one yields, no further one is sent, so that no later push overtakes an earlier one.
func (p *producer) store(part []*Receipt, s shipment) (isPaused bool) {
	for {
		if part = slices.DeleteFunc(slices.Clone(part), func(r *Receipt) bool { return r.isSettled }); len(part) == 0 {
			return false
		}
		// Calls whose deadlines are close give up together, so that an outage does not cause one request for each.
		deadline := slices.MinFunc(part, func(a, b *Receipt) int { return a.deadline.Compare(b.deadline) }).deadline
		deadline = deadline.Add(p.transport.Deadline / 20)
		results, sent, err := p.post(part, deadline, s.yields)
		switch {
		case err == nil:
			return p.resolve(part, results, s)
		case sent.isPaused:
			for _, r := range s.batch {
				r.failure = err
			}
			return true
		case err.isAboutContent():
			return p.isolate(part, err, s)
		}
		// A push that its caller has withdrawn holds back no other.
		blocked := map[partitionKey]bool{}
		for _, r := range part {
			isOver := !r.deadline.After(deadline) && !time.Now().Before(deadline)
			if !r.isSettled && (isOver || err.kind != ErrUnavailable) {
				p.fail(r, err)
				blocked[r.key] = true
			}
		}
		for key := range blocked {
			p.failBehind(key, err, s.batch)
		}
	}
}

func (p *producer) post(part []*Receipt, deadline time.Time, yields yielding) ([]itemResult, reply, *Error) {
	items := make([][]byte, len(part))
	attempt := new(sharedAttempt)
	for index, r := range part {
		items[index] = r.json
		r.attempt = attempt
	}
	var results []itemResult
	call := request{path: p.route.path, wantsItemErrors: true, deadline: deadline, shared: attempt, yields: yields}
	if !slices.ContainsFunc(part, func(r *Receipt) bool { return r.hasHeaders }) {
		call.check = checkNone
	}
	call.accept = func(text []byte) bool {
		results = p.route.parse(text, part)
		return results != nil
	}
	call.begin = func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		isWanted := !slices.ContainsFunc(part, func(r *Receipt) bool { return r.isSettled })
		for _, r := range part {
			r.isSending = isWanted
		}
		return isWanted
	}
	call.failed = func(err *Error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, r := range part {
			r.isSending, r.isUncertain = false, r.isUncertain || err.MayHaveTakenEffect
		}
	}
	p.mu.Unlock()
	call.body = list(p.route.bodyStart, items, "]}")
	sent, err := p.transport.call(context.Background(), call)
	p.mu.Lock()
	for _, r := range part {
		r.isSending = false
	}
	return results, sent, err
}

// resolve passes on the results, and sends again what was refused only because of other items.
func (p *producer) resolve(part []*Receipt, results []itemResult, s shipment) (isPaused bool) {
	refused, reasons := map[partitionKey][]*Receipt{}, map[partitionKey]itemResult{}
	for index, r := range part {
		if it := results[index]; it.Status == "error" {
			// The broker refuses a partition's items together, and unordered jobs with different keys can share one.
			key := partitionKey{r.key.queue, it.Partition}
			refused[key], reasons[key] = append(refused[key], r), it
		} else {
			p.settle(r)
			r.hasOffset, r.timerKey = it.Offset != nil, it.TimerKey
			r.resolve(it.pushed(r.key.queue, r.id), nil)
		}
	}
	var fitting []*Receipt
	for key, together := range refused {
		err := rejection(reasons[key].Code, reasons[key].Error)
		if err.kind != ErrFull {
			isPaused = isPaused || p.isolate(together, err, s)
			continue
		}
		// Each attempt has fewer messages than the one before.
		room := max(min(reasons[key].Room, len(together)-1), 0)
		fitting = append(fitting, together[:room]...)
		blocked := map[partitionKey]bool{}
		for _, r := range together[room:] {
			p.fail(r, err)
			blocked[r.key] = true
		}
		later := s.batch[slices.Index(s.batch, together[room]):]
		for key := range blocked {
			p.failBehind(key, err, later)
		}
	}
	return isPaused || p.store(fitting, s)
}

// isolate sends the halves of a refused part in order, until the messages that caused the refusal are alone.
func (p *producer) isolate(part []*Receipt, err *Error, s shipment) (isPaused bool) {
	if len(part) > 1 {
		return p.store(part[:len(part)/2], s) || p.store(part[len(part)/2:], s)
	}
	// Every attempt of an invalid message is refused, also one whose response was lost.
	r := part[0]
	r.isUncertain = r.isUncertain && err.kind != ErrInvalid
	if p.fail(r, err); r.isUncertain {
		p.failBehind(r.key, err, s.batch)
	}
	return false
}

// failBehind fails a partition's later pushes, which could otherwise overtake the failed one, or its repetition.
func (p *producer) failBehind(key partitionKey, cause *Error, batch []*Receipt) {
	err := behind(cause)
	for _, pushes := range [][]*Receipt{batch, p.buffered[key], p.waiting} {
		p.failAll(pushes, key, err)
	}
}

func behind(cause *Error) *Error {
	const text = "an earlier push to the partition has failed: %s"
	if cause.kind == ErrFull {
		return newError(ErrFull, text, cause.text).withCode(cause.Code)
	}
	return newError(ErrUnavailable, text, cause.text)
}

func (p *producer) failAll(pushes []*Receipt, key partitionKey, err *Error) {
	for _, r := range pushes {
		if r.key == key {
			p.fail(r, err)
		}
	}
}

func (p *producer) fail(r *Receipt, shared *Error) {
	if r.isSettled {
		return
	}
	err := *shared
	err.MayHaveTakenEffect, err.ID = r.isUncertain, r.id
	if r.isLogged && r.hasRoom {
		p.submissions.failed(&err)
		r.markRead = p.unread.add(&err)
		// A log handler may push, so it must not run under the mutex.
		p.senders++
		go p.report(r.key.queue, &err)
	}
	p.settle(r)
	r.resolve(Pushed{}, &err)
}

// report counts as a sender, so that closing waits for it.
func (p *producer) report(queue string, err *Error) {
	p.transport.Logger.Warn("queen: a submitted push failed", "queue", queue, "id", err.ID, "error", err)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.senders--
	if p.dispatch(); p.senders == 0 {
		p.drained.Broadcast()
	}
}

func (p *producer) settle(r *Receipt) {
	if r.isLogged && r.hasRoom {
		p.submissions.settled(r.number)
	}
	if r.isSettled = true; r.hasRoom {
		r.hasRoom, p.count, p.bytes = false, p.count-1, p.bytes-len(r.json)
	}
	// The caller or a list may keep the receipt.
	r.json = nil
}

func (r *Receipt) resolve(pushed Pushed, err error) {
	if !r.hasResult {
		r.hasResult, r.pushed, r.err = true, pushed, err
		close(r.done)
	}
}
