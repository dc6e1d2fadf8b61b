package queen

import (
	"runtime"
	"slices"
	"sync"
	"time"
)

// transactionsMax is the API's limit for one request.
const transactionsMax = 256

// ticket is one attempt of an ack or a commit.
type ticket struct {
	lane *lane
	body []byte
	// repeats has the same retry for the other jobs of an unordered batch.
	repeats   [][]byte
	freesSlot bool
	// timeout is set for a guarded commit, which is sent alone.
	timeout time.Duration
	done    chan struct{}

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

	mu      sync.Mutex
	waiting []*ticket
	senders int
}

func (c *consumer) newLine(batchSize int, send func([]*ticket)) *line {
	l := &line{send: send, batchSize: min(batchSize, c.transport.BatchSize)}
	if l.sendersMax = max(2, (c.options.Concurrency-1)/popPartitionsMax+1); l.batchSize == 1 {
		l.sendersMax = c.options.Concurrency
	}
	return l
}

// submit returns when the ticket has its result.
func (l *line) submit(t *ticket) {
	l.mu.Lock()
	t.done, l.waiting = make(chan struct{}), append(l.waiting, t)
	if l.senders < l.sendersMax {
		l.senders++
		go l.serve()
	}
	l.mu.Unlock()
	<-t.done
}

func (l *line) serve() {
	growSenderStack()
	for batch := l.take(); len(batch) > 0; batch = l.take() {
		l.send(batch)
		for _, t := range batch {
			close(t.done)
		}
	}
}

// take returns the next batch. If there is none, the sender must end.
func (l *line) take() []*ticket {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.waiting) > 0 {
		gather(&l.mu, l.batchSize, func() int { return len(l.waiting) })
	}
	// A request frees no more slots than it can pop for.
	count, size := 0, 0
	for count < min(len(l.waiting), l.batchSize, popPartitionsMax) && (count == 0 || size+l.waiting[count].size() < requestBytesMax) {
		count, size = count+1, size+l.waiting[count].size()
	}
	batch := slices.Clone(l.waiting[:count])
	if l.waiting = slices.Delete(l.waiting, 0, count); count == 0 {
		l.senders--
	}
	return batch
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

// sendAndPop makes one attempt, by the variant of the route that pops if it can. After a failure the tickets have it.
func sendAndPop[T any](c *consumer, tickets []*ticket, plainPath, popRoute string, body []byte, isComplete func(*T) bool) (result T, isOK bool) {
	var err *Error
	next := c.beginPop(tickets)
	pops := next.partitions > 0
	if pops {
		var response struct {
			Result T
			Next   *popped
			// The next long poll reports an error that persists.
			NextError any
		}
		var sent reply
		key := newID()
		call := request{path: c.popPath(popRoute, next.partitions), body: body, popKey: func() string { return key }}
		call.takesSpares, call.mayWait = !c.options.NoSpareLeases, next.mayWait
		sent, err = c.attempt(call, tickets[0].timeout, into(&response, func() bool { return isComplete(&response.Result) }))
		isLost := response.NextError != nil || (err != nil && err.mayHaveLeased())
		if isLost {
			c.lostPops.add(key, 0)
		}
		if result = response.Result; err != nil || isLost {
			response.Next = nil
		}
		c.endPop(next, response.Next, sent.sentAt)
	} else {
		_, err = c.attempt(request{path: plainPath, body: body}, tickets[0].timeout, into(&result, func() bool { return isComplete(&result) }))
	}
	for _, t := range tickets {
		t.err, t.isShared = err, err != nil && (pops || len(tickets) > 1)
	}
	return result, err == nil
}

func (c *consumer) sendAcks(tickets []*ticket) {
	// The repeats go last, and their results are not read: they share the lease of their ack.
	items := bodiesOf(tickets)
	for _, t := range tickets {
		items = append(items, t.repeats...)
	}
	body := list(`{"consumerGroup":`+string(mustEncode(c.group))+`,"acknowledgments":[`, items, "]}")
	isComplete := func(results *[]ackResult) bool {
		return len(*results) == len(items) && !slices.ContainsFunc(*results, func(it ackResult) bool { return it.Success == nil })
	}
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
