package queen

import (
	"slices"
	"time"
)

const (
	// watchInterval is also the age of a lease from which its jobs are asked about.
	watchInterval   = time.Second
	watchTimeout    = 3 * time.Second
	watchPause      = time.Minute
	watchEntriesMax = 1000
)

// watchCancels asks once a second whether the jobs that the client's workers have held for long are cancelled, running or not.
// A renewal would tell that much later. It runs from the first worker until the client is closed.
func (c *Client) watchCancels() {
	for next := time.Now(); sleep(c.transport.alive, time.Until(next)); {
		var jobs []jobPlace
		for worker := range c.consumers.Range {
			jobs = append(jobs, worker.(*consumer).heldJobs()...)
		}
		next = time.Now().Add(watchInterval / 4)
		for some := range slices.Chunk(jobs, watchEntriesMax) {
			next = time.Now().Add(watchInterval)
			c.askCancelled(some)
		}
	}
}

func (c *consumer) heldJobs() (jobs []jobPlace) {
	for _, l := range c.allLanes() {
		if time.Since(l.receivedAt) < watchInterval || time.Now().Before(c.watchAt) || l.ctx.Err() != nil {
			continue
		}
		l.withdrawal.Lock()
		for _, job := range l.unfinished {
			if !l.withdrawn[job.Offset] {
				jobs = append(jobs, l.placeOf(job))
			}
		}
		l.withdrawal.Unlock()
	}
	return jobs
}

func (c *Client) askCancelled(jobs []jobPlace) {
	entries, err := c.transport.readRunning(c.transport.alive, jobs, false, request{isOnce: true, isAside: true, timeout: watchTimeout})
	// The jobs of one worker are adjacent.
	worker := jobs[0].lane.consumer
	others := slices.IndexFunc(jobs, func(it jobPlace) bool { return it.lane.consumer != worker })
	switch {
	case err == nil:
		for index, job := range jobs {
			if entries[index].Cancelled {
				job.lane.withdraw(job.Offset)
			}
		}
	case !err.isAboutContent() && err.kind != ErrNotFound:
		// The worker's own requests report an outage or a bad token, and the next read follows in a second.
	case others > 0:
		c.askCancelled(jobs[:others])
		c.askCancelled(jobs[others:])
	default:
		worker.watchAt = time.Now().Add(watchPause)
		worker.log.Info("queen: a handler may learn of a cancellation only at its next renewal", "error", err)
	}
}
