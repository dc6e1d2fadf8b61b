package queen

import "time"

const (
	// A client is busy for busyFor after a request with the acks of so many workers.
	busyParts = 4
	busyFor   = 100 * time.Millisecond
	// pollHold limits how long a free slot waits for the pop of an ack, if the running jobs turn out long.
	pollHold = 20 * time.Millisecond
)

// noteParts takes the number of workers whose acks share a request.
func (p *ackPool) noteParts(count int) {
	if count >= busyParts {
		until := time.Now().Add(busyFor)
		p.busyUntil.Store(&until)
	}
}

func (p *ackPool) isBusy() bool {
	until := p.busyUntil.Load()
	return until != nil && time.Now().Before(*until)
}

// pollRoom returns the number of partitions for a new poll. In a busy client, a worker with short
// jobs leaves the pop to its next ack: that shares a request, and a poll cannot (rule W31).
func (c *consumer) pollRoom() int {
	room := c.slots.forPoll()
	isAckNear := c.slots.occupied > 0 && len(c.slots.finished) > 0
	if room > 0 && isAckNear && c.client.acks.isBusy() && c.pollPacer.holds() {
		return 0
	}
	return room
}
