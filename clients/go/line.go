package queen

import (
	"runtime"
	"slices"
	"sync"
	"time"
)

// transactionsMax is the API's limit for one request.
const transactionsMax = 256

// ticket is one attempt of an ack, a commit or a write of progress.
type ticket struct {
	lane *lane
	body []byte
	// repeats has the same retry for the other jobs of an unordered batch.
	repeats             [][]byte
	freesSlot, hasError bool
	// timeout is set for a guarded commit, which is sent alone.
	timeout time.Duration
	// isAlone is set if it has a request of its own, outside the line.
	isAlone bool
	// isApart is set for the repetition of an ack with an error. The broker refuses a whole request if it cannot encrypt one.
	isApart bool
	// isWanted is set for progress.
	isWanted func() bool
	done     chan struct{}

	acked ackResult
	err   *Error
	// isShared tells that err is that of a request that also had a pop, or other tickets.
	isShared bool
	// isRepeated tells that an earlier attempt may have succeeded, which would explain a rejection.
	isRepeated bool
}

func (t *ticket) size() int {
	size := len(t.body)
	for _, repeat := range t.repeats {
		size += len(repeat)
	}
	return size
}

type ackResult struct {
	Success            *bool
	Error              string
	Dlq, LeaseReleased bool
}

func (r ackResult) isAccepted() bool { return r.Success != nil && *r.Success }

// line sends tickets in shared requests, which also pop for the slots that they free (rule W3).
type line struct {
	send                  func([]*ticket)
	batchSize, sendersMax int
	// pool is set for acks, and mu is then its mutex.
	pool *ackPool

	mu      *sync.Mutex
	waiting []*ticket
	// senders includes the pool while the line is offered to it, and its requests that have tickets of the line.
	senders   int
	isOffered bool
}

func (c *consumer) newLine(batchSize int, send func([]*ticket), pool *ackPool) *line {
	l := &line{send: send, batchSize: min(batchSize, c.transport.BatchSize), pool: pool, mu: new(sync.Mutex)}
	if l.sendersMax = max(2, (c.options.Concurrency-1)/popPartitionsMax+1); l.batchSize == 1 {
		l.sendersMax = c.options.Concurrency
	}
	if pool != nil {
		l.mu = &pool.mu
	}
	return l
}

// submit returns when the ticket has its result.
func (l *line) submit(t *ticket) {
	l.mu.Lock()
	t.done, l.waiting = make(chan struct{}), append(l.waiting, t)
	if l.dispatch(); l.isOffered && !t.lane.isFinished {
		l.pool.hurry()
	}
	l.mu.Unlock()
	<-t.done
}

// dispatch finds a sender for the waiting tickets, if the worker has room for a request.
func (l *line) dispatch() {
	if len(l.waiting) == 0 || l.isOffered || l.senders == l.sendersMax {
		return
	}
	if l.senders++; l.isPooled() {
		l.isOffered = true
		l.pool.offer(l)
	} else {
		go l.serve()
	}
}

func (l *line) isPooled() bool { return l.pool != nil && l.pool.isOpen() }

func (l *line) serve() {
	growSenderStack()
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.waiting) > 0 && !l.isPooled() {
		gather(l.mu, l.batchSize, func() int { return len(l.waiting) })
		// The pool has a claim on the tickets of a line that was offered to it.
		if len(l.waiting) == 0 || l.isOffered {
			break
		}
		batch := l.take(l.batchSize)
		l.mu.Unlock()
		l.send(batch)
		wake(batch)
		l.mu.Lock()
	}
	l.senderEnded()
}

func (l *line) senderEnded() {
	l.senders--
	l.dispatch()
}

// take returns the next batch, which may be empty.
func (l *line) take(countMax int) []*ticket {
	// A request frees no more slots than it can pop for.
	count, size := 0, 0
	for count < min(len(l.waiting), countMax, popPartitionsMax) && (count == 0 || size+l.waiting[count].size() < requestBytesMax) {
		if l.waiting[count].isApart != l.waiting[0].isApart {
			break
		}
		count, size = count+1, size+l.waiting[count].size()
	}
	batch := slices.Clone(l.waiting[:count])
	l.waiting = slices.Delete(l.waiting, 0, count)
	return batch
}

func wake(tickets []*ticket) {
	for _, t := range tickets {
		close(t.done)
	}
}

// gather yields until the count of waiting calls stops growing. Callers arrive one by one, and a
// request for the first few would make the others wait for its response. It releases mu meanwhile.
func gather(mu *sync.Mutex, enough int, count func() int) {
	for before := -1; before < count() && count() < enough; {
		before = count()
		mu.Unlock()
		runtime.Gosched()
		mu.Lock()
	}
}

func bodiesOf(tickets []*ticket) [][]byte {
	bodies := make([][]byte, len(tickets))
	for index, t := range tickets {
		bodies[index] = t.body
	}
	return bodies
}

// A writeAndPop is the response of a route that also pops.
type writeAndPop[T any] struct {
	Result T
	Next   *popped
	// The next long poll reports an error that persists.
	NextError any
}

// endPop passes the messages to the worker, or releases the pop's key if they may be lost (rule W24).
func (r *writeAndPop[T]) endPop(c *consumer, p pop, key string, sentAt time.Time, err *Error) {
	isLost := r.NextError != nil || (err != nil && err.mayHaveLeased())
	if isLost {
		c.lostPops.add(key, 0)
	}
	if err != nil || isLost {
		r.Next = nil
	}
	c.endPop(p, r.Next, sentAt)
}

// sendAndPop makes one attempt, by the variant of the route that pops if it can. After a failure the tickets have it.
func sendAndPop[T any](c *consumer, tickets []*ticket, plainPath, popRoute string, body []byte, isComplete func(*T) bool) (result T, isOK bool) {
	var err *Error
	next := c.beginPop(tickets)
	pops := next.partitions > 0
	if pops {
		var response writeAndPop[T]
		var sent reply
		key := newID()
		call := request{path: c.popPath(popRoute, next.partitions), body: body, popKey: func() string { return key }, separatesJobs: c.separatesJobs()}
		call.takesSpares, call.mayWait, call.needsPermit = !c.options.NoSpareLeases, next.mayWait, tickets[0].isAlone
		sent, err = c.attempt(call, tickets[0].timeout, into(&response, func() bool { return isComplete(&response.Result) }))
		response.endPop(c, next, key, sent.sentAt, err)
		result = response.Result
	} else {
		_, err = c.attempt(request{path: plainPath, body: body, needsPermit: tickets[0].isAlone}, tickets[0].timeout, into(&result, func() bool { return isComplete(&result) }))
	}
	for _, t := range tickets {
		t.err, t.isShared = err, err != nil && (pops || len(tickets) > 1)
	}
	return result, err == nil
}

// ackBody also returns the check of the response's results.
func (c *consumer) ackBody(tickets []*ticket) (body []byte, isComplete func(*[]ackResult) bool) {
	// The repeats go last, and their results are not read: they share the lease of their ack.
	items := bodiesOf(tickets)
	for _, t := range tickets {
		items = append(items, t.repeats...)
	}
	return list(c.ackStart, items, "]}"), func(results *[]ackResult) bool {
		return len(*results) == len(items) && !slices.ContainsFunc(*results, func(it ackResult) bool { return it.Success == nil })
	}
}

func (c *consumer) sendAcks(tickets []*ticket) {
	body, isComplete := c.ackBody(tickets)
	if results, isOK := sendAndPop(c, tickets, "/api/v1/ack/batch", "ack/pop", body, isComplete); isOK {
		for index, t := range tickets {
			t.acked = results[index]
		}
	}
}

func (c *consumer) sendCommits(tickets []*ticket) {
	if len(tickets) == 1 {
		if result, isOK := sendAndPop(c, tickets, transactionPath, "transaction/pop", tickets[0].body, (*decision).isComplete); isOK {
			_, tickets[0].err = result.result()
		}
		return
	}
	body := list(txBatchStart, bodiesOf(tickets), txBatchEnd)
	isComplete := func(elements *[]element) bool { return len(*elements) == len(tickets) }
	if elements, isOK := sendAndPop(c, tickets, txBatchPath, "transaction/batch/pop", body, isComplete); isOK {
		for index, it := range elements {
			outcome := it.outcome((*decision).isComplete)
			if tickets[index].err = outcome.err; outcome.err == nil {
				_, tickets[index].err = outcome.decision.result()
			}
		}
	}
}
