package queen

import "time"

// WaitingTransactions returns the number of calls that no sender has taken.
func WaitingTransactions(c *Client) int {
	c.committer.mu.Lock()
	defer c.committer.mu.Unlock()
	return len(c.committer.order.waiting)
}

// HoldAcks lets no further request start while the client has two with acks in flight.
func HoldAcks(c *Client) {
	c.acks.mu.Lock()
	defer c.acks.mu.Unlock()
	c.acks.pacer.limit, c.acks.urgentPacer.limit = forever, forever
}

// WaitingWorkers returns the number of workers whose acks wait for a request of the client.
func WaitingWorkers(c *Client) int {
	c.acks.mu.Lock()
	defer c.acks.mu.Unlock()
	return len(c.acks.offered)
}

// AcksPausedFor returns the time for which the workers use only their own routes.
func AcksPausedFor(c *Client, since time.Time) time.Duration {
	c.acks.mu.Lock()
	defer c.acks.mu.Unlock()
	return c.acks.openAt.Sub(since)
}

// HoldEnqueues lets no request with jobs start until release is called.
func HoldEnqueues(c *Client) (release func()) {
	hold := func(isHeld bool) {
		c.enqueuer.mu.Lock()
		defer c.enqueuer.mu.Unlock()
		c.enqueuer.isSenderDue = isHeld
		c.enqueuer.dispatch()
	}
	hold(true)
	return func() { hold(false) }
}

// QueuedJobWaits returns the number of waits for a job that are in no request.
func QueuedJobWaits(c *Client) int {
	c.jobWaits.mu.Lock()
	defer c.jobWaits.mu.Unlock()
	return c.jobWaits.count()
}
