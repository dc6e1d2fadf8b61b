package queen

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const reportInterval = time.Minute

// consumer is one run of a worker. One goroutine polls, and each lease and each lane has another.
type consumer struct {
	*Worker
	transport *transport
	log       *slog.Logger
	// popQuery has the parameters of all pops, and ackStart is how the body of each ack request begins.
	popQuery, ackStart string
	// stopping ends when no handler may start. jobs is the parent of the handlers' contexts.
	stopping, jobs context.Context
	stop           context.CancelFunc
	acks, commits  *line
	progress       *line
	leases         sync.WaitGroup
	// changed wakes the goroutine that polls.
	changed chan struct{}
	// requests ends with the worker, or when that gives up after its stop timeout.
	requests      context.Context
	endRequests   context.CancelFunc
	isStopOverdue atomic.Bool
	lostPops      lostPops
	unknownKinds  unknownKinds
	// watchAt is when the client may ask again whether its jobs are cancelled.
	watchAt time.Time

	mu sync.Mutex
	// lanes has the lanes of each partition.
	lanes map[string][]*lane
	slots slots
	// pops counts the requests in flight that can lease messages.
	pops, leaseCount int
	isPolling        bool
	// pollPacer runs from the latest pop, if that had messages.
	pollPacer pacer
	// suspect may have ended the process of an earlier consumer, and runs alone (rule W11).
	suspect *lane
	// popping ends at a stop, and when a suspect arrives. It is replaced after the suspect.
	popping       context.Context
	pausePops     context.CancelFunc
	expectsFilter bool
	// refused has the partitions whose writes were forbidden since the last commit (rule W12).
	refused      map[string]bool
	hasCommitted bool
	reportAt     time.Time
	err          error
}

// popped is the response to a pop.
type popped struct {
	LeaseID  string
	Messages []*struct {
		Delivery
		PartitionID string
		Unordered   bool
	}
	Filtered, Suspect, SpareLeases bool
	StartWithinMs                  int64
}

// A pop is a request in flight that can lease messages.
type pop struct {
	partitions int
	// tickets is nil for a poll. Otherwise the pop replaces so many of their lanes.
	tickets  []*ticket
	replaced int
	// mayWait lets the broker hold the request until another one needs a sync.
	mayWait bool
}

func newConsumer(ctx context.Context, w *Worker) *consumer {
	c := &consumer{Worker: w, transport: w.client.transport, popQuery: w.query(), changed: make(chan struct{}, 1)}
	c.log = c.transport.Logger.With("queue", w.queue, "group", w.group)
	c.lanes, c.refused, c.expectsFilter = map[string][]*lane{}, map[string]bool{}, w.options.Where != ""
	c.stopping, c.stop = context.WithCancel(ctx)
	c.popping, c.pausePops = context.WithCancel(c.stopping)
	c.jobs = context.WithoutCancel(ctx)
	c.requests, c.endRequests = context.WithCancel(context.Background())
	c.lostPops.consumer, c.slots.concurrency = c, w.options.Concurrency
	c.pollPacer = pacer{mu: &c.mu, dispatch: c.wakePoll, limit: pollHold}
	c.ackStart = `{"consumerGroup":` + string(mustEncode(c.group)) + `,"acknowledgments":[`
	c.acks = c.newLine(c.transport.BatchSize, c.sendAcks, w.client.acks)
	c.commits = c.newLine(transactionsMax, c.sendCommits, nil)
	c.progress = c.newLine(transactionsMax, c.sendProgress, nil)
	return c
}

func (c *consumer) run() error {
	var abort context.CancelCauseFunc
	c.jobs, abort = context.WithCancelCause(c.jobs)
	defer abort(nil)
	defer context.AfterFunc(c.client.closing, c.stop)()
	defer context.AfterFunc(c.aborted, func() { c.stop(); abort(ErrAborted) })()
	// These end whatever a stop timeout has left behind.
	defer c.Abort()
	defer c.endRequests()
	c.client.consumers.Store(c, nil)
	defer c.client.consumers.Delete(c)
	c.client.acks.addWorkers(1)
	defer c.client.acks.addWorkers(-1)
	c.client.watching.Do(func() { go c.client.watchCancels() })
	stoppedAt := make(chan time.Time, 1)
	context.AfterFunc(c.stopping, func() { stoppedAt <- time.Now(); c.limitStop() })
	for c.stopping.Err() == nil {
		if slots := c.beginPoll(); slots > 0 {
			c.poll(slots)
			continue
		}
		select {
		case <-c.changed:
		case <-c.stopping.Done():
		}
	}
	c.awaitLeases()
	c.lostPops.await(<-stoppedAt)
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// fail stops the worker. The first error is its result.
func (c *consumer) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failLocked(err)
}

func (c *consumer) failLocked(err error) {
	if c.err == nil {
		c.err = err
	}
	c.stop()
}

// report logs a failed attempt, at most once a minute.
func (c *consumer) report(err *Error) {
	if err.Code == outcomeUnknown {
		return
	}
	c.mu.Lock()
	isDue := time.Now().After(c.reportAt)
	if isDue {
		c.reportAt = time.Now().Add(reportInterval)
	}
	c.mu.Unlock()
	if isDue {
		c.log.Warn("queen: a request of the worker failed", "error", err)
	}
}

// beginPoll returns the number of partitions to poll for. Unless that is 0, endPop must follow.
func (c *consumer) beginPoll() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	partitions := min(c.pollRoom(), c.transport.BatchSize)
	if partitions <= 0 || c.suspect != nil {
		return 0
	}
	c.pops, c.slots.asked, c.isPolling = c.pops+1, c.slots.asked+partitions, true
	return partitions
}

func (c *consumer) wakePoll() {
	if !c.isPolling && c.pollRoom() > 0 {
		signal(c.changed)
	}
}

// beginPop returns the pop for a request with these tickets. If it has partitions, endPop must follow.
func (c *consumer) beginPop(tickets []*ticket) pop {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := pop{tickets: tickets, mayWait: c.isPolling}
	for _, t := range tickets {
		if p.mayWait = p.mayWait && t.lane.isFinished; t.freesSlot {
			p.replaced++
		}
	}
	if p.replaced == 0 || c.stopping.Err() != nil || c.suspect != nil {
		return pop{}
	}
	if p.partitions = c.slots.forAck(p.replaced); p.partitions > 0 {
		c.pops, c.slots.asked = c.pops+1, c.slots.asked+p.growth()
	}
	return p
}

func (p pop) growth() int { return max(p.partitions-p.replaced, 0) }

func (c *consumer) popPath(route string, slots int) string {
	return "/api/v1/" + route + "/" + segment(c.queue) + "?" + c.queryFor(slots)
}

func (c *consumer) queryFor(slots int) string {
	slots = min(slots, popPartitionsMax)
	return fmt.Sprintf("%s&partitions=%d&batch=%d", c.popQuery, slots, min(slots*c.options.Prefetch, popMessagesMax))
}

// separatesJobs reports whether each unordered job of the worker's pops is a lane of its own (rule W34).
func (c *consumer) separatesJobs() bool { return c.options.Prefetch == 1 }

// endPop starts the lanes of a response, which may be nil.
func (c *consumer) endPop(p pop, response *popped, sentAt time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.wakeSuspect()
	defer c.wakePoll()
	c.slots.asked -= p.growth()
	c.pollPacer.end()
	if p.tickets == nil {
		c.isPolling = false
	} else {
		c.slots.hasBacklog = false
	}
	if c.pops--; response == nil {
		return
	}
	c.expectsFilter = c.expectsFilter || response.Filtered
	if len(response.Messages) == 0 {
		return
	}
	if c.expectsFilter && !response.Filtered {
		c.failLocked(newError(ErrConflict, "the group has no filter, because it was deleted: "+
			"stop its consumers before you create it again with its filter, which can repeat or skip messages").withCode("where_mismatch"))
	}
	c.pollPacer.start()
	lease := c.newLease(response.LeaseID, sentAt)
	lease.startWithinMs = response.StartWithinMs
	byID := make(map[string]*lane, min(len(response.Messages), popPartitionsMax))
	for _, message := range response.Messages {
		if earlier := byID[message.PartitionID]; earlier == nil || (message.Unordered && c.separatesJobs()) {
			added := lease.addLane(message.PartitionID, message.Partition)
			if added.isUnordered = message.Unordered; earlier != nil {
				earlier.isSeparate, added.isSeparate = true, true
			}
			byID[message.PartitionID] = added
		} else if !c.isBatch && !c.options.PipelineAcks {
			// The count is that of the first message, which this one has waited for (rule W22).
			message.Attempt = 1
		}
		message.Queue, message.Group = c.queue, c.group
		message.partitionID = message.PartitionID
		if message.EnqueuedAt.IsZero() {
			message.EnqueuedAt = message.CreatedAt
		}
		if message.Batch != nil {
			message.Batch.State = "finished"
		}
		byID[message.PartitionID].jobs = append(byID[message.PartitionID].jobs, &message.Delivery)
	}
	if c.suspect != nil {
		// They are released, so that they do not share the suspect's fate.
		lease.end(ErrLeaseLost)
	} else if response.Suspect {
		c.suspect, lease.lanes[0].alone = lease.lanes[0], make(chan struct{}, 1)
		c.pausePops()
	}
	if c.slots.areAllowed = response.SpareLeases; !response.SpareLeases || response.Suspect {
		c.slots.dropSpares()
	}
	for _, t := range p.tickets {
		if c.slots.hasBacklog = len(lease.lanes) >= p.partitions; t.freesSlot {
			c.slots.retire(t.lane)
		}
	}
	for _, lane := range lease.lanes {
		lane.isCareful, lane.unfinished = lane.jobs[0].Attempt > 1, lane.jobs
		c.slots.add(lane)
		lane.first, lane.last = lane.jobs[0].Offset, lane.jobs[len(lane.jobs)-1].Offset
		for _, other := range c.lanes[lane.partition] {
			// A finished lane only awaits the response to its ack.
			if !other.isFinished && lane.excludes(other) {
				// It has lost its lease, whether or not it knows yet.
				other.cancel(ErrLeaseLost)
				lane.previous = append(lane.previous, other)
			}
		}
		c.lanes[lane.partition] = append(c.lanes[lane.partition], lane)
	}
	c.leaseCount++
	c.leases.Add(1)
	go lease.run()
}

func (c *consumer) wakeSuspect() {
	if c.suspect != nil && c.leaseCount == 1 && c.pops == 0 {
		signal(c.suspect.alone)
	}
}

func (c *consumer) laneEnded(l *lane) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lanes[l.partition] = slices.DeleteFunc(c.lanes[l.partition], func(it *lane) bool { return it == l })
	if len(c.lanes[l.partition]) == 0 {
		delete(c.lanes, l.partition)
	}
	if c.suspect == l {
		c.suspect = nil
		c.popping, c.pausePops = context.WithCancel(c.stopping)
	}
	c.slots.retire(l)
	c.wakePoll()
}

func (c *consumer) leaseEnded() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leaseCount--
	c.wakeSuspect()
	c.leases.Done()
}
