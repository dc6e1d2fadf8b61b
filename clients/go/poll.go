package queen

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"
)

const (
	// Only the option PollTimeout makes a poll shorter than pollMin.
	pollMin = time.Second
	// pollMax is below the usual timeouts of proxies.
	pollMax = 20 * time.Second
	// The broker responds within pollOverrun after a poll's timeout, even without a leader.
	pollOverrun = 1500 * time.Millisecond
	// A stopping worker releases the key of a poll that has no response after this time.
	pollReleaseAfter = time.Second
	// An end that a proxy has passed to a frozen node must not hold up the next one.
	endTimeout = 2 * time.Second
	// An end is repeated, because a new leader does not know of it.
	endInterval = 250 * time.Millisecond
	// Empty polls are never more frequent than this.
	pollInterval = 100 * time.Millisecond
)

// longPoll is one poll of a worker, with all its attempts (rule W21).
type longPoll struct {
	*consumer
	wait time.Duration
	// ctx ends when the poll has returned, or a stopping worker no longer waits for it.
	ctx        context.Context
	cancel     context.CancelFunc
	latest     atomic.Pointer[pollAttempt]
	isAnswered atomic.Bool
}

type pollAttempt struct {
	key     string
	beganAt time.Time
	// hasBegun is false while the attempt waits for its token, or for the check of the version.
	hasBegun atomic.Bool
	// A custom transport may report neither event, so its polls count as sent.
	isConnecting, hasConnected atomic.Bool
}

func (a *pollAttempt) isSent() bool {
	return a != nil && a.hasBegun.Load() && (a.hasConnected.Load() || !a.isConnecting.Load())
}

// begin returns a context that records the progress of the attempt.
func (a *pollAttempt) begin(ctx context.Context) context.Context {
	a.hasBegun.Store(true)
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { a.isConnecting.Store(true) },
		GotConn: func(httptrace.GotConnInfo) { a.hasConnected.Store(true) },
	})
}

func (c *consumer) poll(slots int) {
	var response popped
	parse := into(&response, func() bool { return response.Messages != nil })
	wait := max(min(c.options.Lease/10*3, c.transport.Timeout-pollMin, pollMax), pollMin)
	id, p := newID(), &longPoll{consumer: c, wait: min(wait, c.options.PollTimeout)}
	p.ctx, p.cancel = context.WithCancel(c.requests)
	c.mu.Lock()
	defer context.AfterFunc(c.popping, func() { c.endPoll(p.ctx, id) })()
	c.mu.Unlock()
	limited := make(chan struct{})
	disarm := context.AfterFunc(c.stopping, func() { p.limitWait(); close(limited) })
	sent, err := c.transport.call(p.ctx, request{
		pollID:   id,
		wait:     p.wait,
		popKey:   func() string { return p.latest.Load().key },
		method:   http.MethodGet,
		path:     fmt.Sprintf("%s&wait=true&timeout=%d", c.popPath("pop/queue", slots), roundUp(p.wait, time.Millisecond)),
		accept:   func(text []byte) bool { response = popped{}; return len(text) == 0 || parse(text) },
		deadline: time.Now().Add(forever),
		// A long poll gets no more time than the shortest one, so that a frozen node is left as soon.
		timeout: pollMin + c.transport.Timeout,
		stop:    c.stopping,
		begin:   func() bool { p.latest.Store(&pollAttempt{key: newID(), beganAt: time.Now()}); return true },
		onSend:  func(ctx context.Context) context.Context { return p.latest.Load().begin(ctx) },
		failed:  p.failed,

		separatesJobs: c.separatesJobs(),
		takesSpares:   !c.options.NoSpareLeases,
		checksGroup:   c.options.startsNamed() == 0,
	})
	p.isAnswered.Store(err == nil)
	if p.cancel(); !disarm() {
		<-limited
	}
	if err != nil {
		response, sent.sentAt = popped{}, time.Now()
		if err.kind != ErrUnavailable && err.Code != outcomeUnknown {
			c.fail(err)
		}
	}
	c.endPop(pop{partitions: slots}, &response, sent.sentAt)
	if len(response.Messages) == 0 {
		sleep(c.stopping, time.Until(sent.sentAt.Add(pollInterval)))
	}
}

func (p *longPoll) failed(err *Error) {
	if p.ctx.Err() != nil {
		return
	}
	// A transport that repeats a request can report a failed dial after it has sent the first.
	attempt := p.latest.Load()
	if err.mayHaveLeased() || (err.Status == 0 && attempt.hasConnected.Load()) {
		p.lostPops.add(attempt.key, p.wait)
	}
	p.report(err)
}

// limitWait ends the poll of a stopping worker, once it can no longer take messages.
func (p *longPoll) limitWait() {
	defer p.cancel()
	if !sleep(p.ctx, pollReleaseAfter) {
		return
	}
	attempt := p.latest.Load()
	if !attempt.isSent() {
		return
	}
	release := p.lostPops.add(attempt.key, p.wait)
	const shortest = stopGrace - pollReleaseAfter
	timeout := time.After(max(time.Until(attempt.beganAt.Add(p.wait+pollOverrun)), shortest))
	for aborted := p.aborted.Done(); ; {
		select {
		case <-aborted:
			aborted, timeout = nil, time.After(shortest)
			continue
		case <-release.released:
		case <-p.ctx.Done():
			if p.isAnswered.Load() {
				release.cancel()
			}
		case <-timeout:
			release.cancel()
			p.log.Warn("queen: the worker abandoned a long poll: any message that it took waits for its lease")
		}
		return
	}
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
