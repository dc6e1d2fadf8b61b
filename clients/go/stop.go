package queen

import (
	"context"
	"maps"
	"slices"
	"time"
)

// stopGrace is the time for handlers after the stop timeout, and for a worker's last requests.
const stopGrace = 2 * time.Second

// limitStop carries out the stop timeout, unless the worker ends first (rule W25).
func (c *consumer) limitStop() {
	if c.options.StopTimeout == 0 || !sleep(c.requests, c.options.StopTimeout) {
		return
	}
	c.isStopOverdue.Store(true)
	lanes := c.allLanes()
	for _, lane := range lanes {
		lane.cancel(ErrStopTimeout)
	}
	sleep(c.requests, stopGrace)
	for _, lane := range lanes {
		lane.abandon()
	}
	if sleep(c.requests, stopGrace) {
		c.log.Warn("queen: the worker gave up its last requests, so their messages return when the leases expire")
		c.endRequests()
	}
}

func (c *consumer) allLanes() []*lane {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Concat(slices.Collect(maps.Values(c.lanes))...)
}

// abandon ends the lane if its handler still runs. Its partition stays leased until the lease expires.
func (l *lane) abandon() {
	if job := l.handling.Swap(nil); job != nil {
		l.note("the handler is still running after the stop timeout, so its message returns when the lease expires", job, nil)
		l.isAbandoned.Store(true)
		l.end(ErrStopTimeout)
		l.vacate()
	}
}

// awaitLeases returns when all leases have ended, or the worker has given up.
func (c *consumer) awaitLeases() {
	waiting, done := context.WithCancel(c.requests)
	go func() {
		defer done()
		c.leases.Wait()
	}()
	<-waiting.Done()
}
