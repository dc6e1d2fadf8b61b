package queen

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// pollShort is the length of a poll that cannot be ended. A stop waits for the response,
	// which may have a lease to release.
	pollShort = time.Second
	// pollMax is below the usual timeouts of proxies.
	pollMax = 20 * time.Second
	// The broker responds within pollOverrun after a poll's timeout, even without a leader.
	pollOverrun = 2 * time.Second
	// An end that a proxy has passed to a frozen node must not hold up the next one.
	endTimeout = 2 * time.Second
	// An end is repeated, because a new leader does not know of it.
	endInterval = 250 * time.Millisecond
	// Empty polls are never more frequent than this.
	pollInterval   = 100 * time.Millisecond
	reportInterval = time.Minute
)

// consumer is one run of a worker. One goroutine polls, and each lease and each leased partition has another.
type consumer struct {
	*Worker
	transport *transport
	log       *slog.Logger
	popTarget string
	// stopping ends when no handler may start. jobs is the parent of the handlers' contexts.
	stopping, jobs context.Context
	stop           context.CancelFunc
	acks, commits  *line
	leases         sync.WaitGroup
	// changed wakes the goroutine that polls.
	changed chan struct{}
	// sentWait is the length of the poll in flight, and 0 while that has no connection.
	sentWait atomic.Int64

	mu sync.Mutex
	// lanes has the lanes of each partition.
	lanes map[string][]*lane
	// occupied counts the slots that have a lane, and pops the requests in flight that can lease messages.
	occupied, pops, leaseCount int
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
	Filtered, Suspect bool
}

func newConsumer(ctx context.Context, w *Worker) *consumer {
	c := &consumer{Worker: w, transport: w.client.transport, popTarget: w.target(), changed: make(chan struct{}, 1)}
	c.log = c.transport.Logger.With("queue", w.queue, "group", w.group)
	c.lanes, c.refused, c.expectsFilter = map[string][]*lane{}, map[string]bool{}, w.options.Where != ""
	c.stopping, c.stop = context.WithCancel(ctx)
	c.popping, c.pausePops = context.WithCancel(c.stopping)
	c.jobs = context.WithoutCancel(ctx)
	c.acks, c.commits = c.newLine(c.transport.BatchSize, c.sendAcks), c.newLine(transactionsMax, c.sendCommits)
	return c
}

func (c *consumer) run() error {
	var abort context.CancelCauseFunc
	c.jobs, abort = context.WithCancelCause(c.jobs)
	defer abort(nil)
	defer context.AfterFunc(c.client.closing, c.stop)()
	defer context.AfterFunc(c.aborted, func() { c.stop(); abort(ErrAborted) })()
	polls, abandon := context.WithCancel(context.Background())
	defer abandon()
	defer context.AfterFunc(c.stopping, func() { c.awaitPoll(polls); abandon() })()
	for c.stopping.Err() == nil {
		if slots := c.beginPoll(); slots > 0 {
			c.poll(polls, slots)
			continue
		}
		select {
		case <-c.changed:
		case <-c.stopping.Done():
		}
	}
	c.leases.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// awaitPoll waits until ctx ends, or the poll of a stopping worker can no longer take messages.
func (c *consumer) awaitPoll(ctx context.Context) {
	sleep(ctx, pollShort+pollOverrun)
	select {
	case <-time.After(time.Duration(c.sentWait.Load()) - pollShort):
	case <-c.aborted.Done():
	case <-ctx.Done():
	}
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

// beginPoll returns the free slots. No other request pops for them: an ack pops only for the slot of its own lane.
func (c *consumer) beginPoll() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	slots := min(c.options.Concurrency-c.occupied, c.transport.BatchSize)
	if slots <= 0 || c.suspect != nil {
		return 0
	}
	c.pops++
	return slots
}

// beginPop reports whether an ack may pop. If so, endPop must follow.
func (c *consumer) beginPop() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stopping.Err() != nil || c.suspect != nil {
		return false
	}
	c.pops++
	return true
}

func (c *consumer) popPath(route string, slots int) string {
	slots = min(slots, popPartitionsMax)
	return fmt.Sprintf("/api/v1/%s/%s&partitions=%d&batch=%d", route, c.popTarget, slots, min(slots*c.options.Prefetch, popMessagesMax))
}

func (c *consumer) poll(ctx context.Context, slots int) {
	var response popped
	parse := into(&response, func() bool { return response.Messages != nil })
	id := newID()
	wait := pollShort
	disarm := func() bool { return false }
	if c.transport.canEndPolls.Load() {
		// It gets no more time than a short one, so that a frozen node is left as soon (rule W21).
		wait = max(min(c.options.Lease/10*3, c.transport.Timeout-pollShort, pollMax), pollShort)
		unanswered, cancel := context.WithCancel(context.Background())
		defer cancel()
		c.mu.Lock()
		disarm = context.AfterFunc(c.popping, func() { c.endPoll(unanswered, id) })
		c.mu.Unlock()
	}
	// A custom transport may report neither event, so its polls count as sent.
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { c.sentWait.Store(0) },
		GotConn: func(httptrace.GotConnInfo) { c.sentWait.Store(int64(wait)) },
	})
	sent, err := c.transport.call(ctx, request{
		pollID:   id,
		pops:     true,
		method:   http.MethodGet,
		path:     fmt.Sprintf("%s&wait=true&timeout=%d", c.popPath("pop/queue", slots), wait.Milliseconds()),
		accept:   func(text []byte) bool { response = popped{}; return len(text) == 0 || parse(text) },
		deadline: time.Now().Add(forever),
		timeout:  pollShort + c.transport.Timeout,
		stop:     c.stopping,
		begin:    func() bool { c.sentWait.Store(int64(wait)); return true },
		failed:   c.reportPoll,
	})
	disarm()
	if err != nil {
		response = popped{}
		// Only a stop ends the repetitions.
		if err.kind != ErrUnavailable {
			c.fail(err)
		}
	}
	c.endPop(&response, sent.sentAt)
	if len(response.Messages) == 0 {
		sleep(c.stopping, time.Until(sent.sentAt.Add(pollInterval)))
	}
}

func (c *consumer) reportPoll(err *Error) {
	if c.stopping.Err() != nil && c.sentWait.Load() > 0 && err.MayHaveTakenEffect && err.Status == 0 {
		c.log.Warn("queen: the worker abandoned a long poll: any message that it took waits for its lease", "error", err)
		return
	}
	c.report(err)
}

// endPoll asks the broker to respond to a poll, until ctx ends.
func (c *consumer) endPoll(ctx context.Context, id string) {
	body, err := encode(map[string]string{"pollId": id, "queue": c.queue, "consumerGroup": c.group})
	if err != nil {
		c.fail(err)
		return
	}
	end := request{path: "/api/v1/polls/end", body: body, accept: func(text []byte) bool { return len(text) == 0 }, isOnce: true}
	end.timeout = min(c.transport.Timeout, endTimeout)
	for ctx.Err() == nil {
		if _, err := c.transport.call(ctx, end); err != nil && ctx.Err() == nil {
			c.report(err)
		}
		sleep(ctx, endInterval)
	}
}

// endPop starts a lane for each partition of a response, which may be nil.
func (c *consumer) endPop(response *popped, sentAt time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.wakeSuspect()
	if c.pops--; response == nil {
		return
	}
	c.expectsFilter = c.expectsFilter || response.Filtered
	if len(response.Messages) == 0 {
		return
	}
	if c.expectsFilter && !response.Filtered {
		c.failLocked(newError(ErrConflict, "the group has no filter, because it was deleted or the broker is too old: "+
			"stop its consumers before you create it again with its filter, which can repeat or skip messages").withCode("where_mismatch"))
	}
	lease := c.newLease(response.LeaseID, sentAt)
	byID := make(map[string]*lane, min(len(response.Messages), popPartitionsMax))
	for _, message := range response.Messages {
		if byID[message.PartitionID] == nil {
			byID[message.PartitionID] = lease.addLane(message.PartitionID, message.Partition)
			byID[message.PartitionID].isUnordered = message.Unordered
		} else if !c.isBatch && !c.options.PipelineAcks {
			// The count is that of the first message, which this one has waited for (rule W22).
			message.Attempt = 1
		}
		message.Queue, message.Group = c.queue, c.group
		message.partitionID = message.PartitionID
		byID[message.PartitionID].jobs = append(byID[message.PartitionID].jobs, &message.Delivery)
	}
	if c.suspect != nil {
		// They are released, so that they do not share the suspect's fate.
		lease.end(ErrLeaseLost)
	} else if response.Suspect {
		c.suspect, lease.lanes[0].alone = lease.lanes[0], make(chan struct{}, 1)
		c.pausePops()
	}
	for _, lane := range lease.lanes {
		lane.first, lane.last = lane.jobs[0].Offset, lane.jobs[len(lane.jobs)-1].Offset
		for _, other := range c.lanes[lane.partition] {
			if lane.excludes(other) {
				// It has lost its lease, whether or not it knows yet.
				other.cancel(ErrLeaseLost)
				lane.previous = append(lane.previous, other)
			}
		}
		c.lanes[lane.partition] = append(c.lanes[lane.partition], lane)
	}
	c.occupied, c.leaseCount = c.occupied+len(lease.lanes), c.leaseCount+1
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
	if c.occupied--; c.occupied < c.options.Concurrency {
		signal(c.changed)
	}
}

func (c *consumer) leaseEnded() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.leaseCount--
	c.wakeSuspect()
	c.leases.Done()
}
