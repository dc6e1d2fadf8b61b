package queen

import (
	"io"
	"sync"
	"sync/atomic"
	"time"
)

const (
	silenceMax = 3 * time.Second
	// Time alone is not enough: a suspended process spoils one probe, however long it has lasted.
	missesMax = 3
	avoidance = 30 * time.Second
	// A blocked write resumes when a third of the socket's buffer is free, so the last bytes of an
	// upload need about three such pauses to leave it.
	pausesToDrain = 4
	// A smaller body fits into the buffers of a connection, and would show no progress.
	countedBytesMin = 64 << 10
)

// contact tracks whether the client can reach a node (rule R11).
type contact struct {
	mu      sync.Mutex
	heardAt time.Time
	// misses counts the consecutive probes without a sign of life. The first began at silentSince.
	misses      int
	silentSince time.Time
	// isLeft tells that the client has left the node for its silence, and has heard nothing since.
	isLeft     bool
	avoidUntil time.Time
}

// hear records any response, or the progress of a transfer.
func (c *contact) hear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.heardAt, c.misses, c.isLeft = time.Now(), 0, false
}

// countMiss ends a probe, and reports whether the node has been silent since the probe began.
func (c *contact) countMiss(began time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.heardAt.Before(began) {
		return false
	}
	if c.misses++; c.misses == 1 {
		c.silentSince = began
	}
	return true
}

func (c *contact) isUnreachable() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.isLeft || (c.misses >= missesMax && time.Since(c.silentSince) >= silenceMax)
}

// isInDoubt reports whether the probes must go on, even if no call is waiting for the node.
func (c *contact) isInDoubt() bool {
	c.mu.Lock()
	hasMissed := c.misses > 0
	c.mu.Unlock()
	return hasMissed && !c.isUnreachable()
}

// endDoubt ends the probes of a leader that another one has replaced.
func (c *contact) endDoubt() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.misses = 0
}

func (c *contact) leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isLeft, c.avoidUntil = true, time.Now().Add(avoidance)
}

func (c *contact) isRecentlyLeft() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Now().Before(c.avoidUntil)
}

// isAvoided reports whether calls go to this node only if all others have failed.
func (c *contact) isAvoided() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.isLeft || time.Now().Before(c.avoidUntil)
}

// transfer tells a slow attempt from a stalled one, by samples of the bytes of both bodies.
type transfer struct {
	bytes atomic.Int64
	// Only the caller of isMoving uses the rest.
	sampled               int64
	changedAt, movesUntil time.Time
}

func (t *transfer) isMoving(now time.Time) bool {
	if bytes := t.bytes.Load(); bytes != t.sampled {
		// The first bytes have only filled the socket's buffer.
		if t.sampled > 0 {
			if drained := now.Add(pausesToDrain * now.Sub(t.changedAt)); drained.After(t.movesUntil) {
				t.movesUntil = drained
			}
		}
		t.sampled, t.changedAt = bytes, now
	}
	return now.Before(t.movesUntil)
}

// countedBody adds the bytes that are read from it to a transfer.
type countedBody struct {
	io.ReadCloser
	transfer *transfer
}

func (b countedBody) Read(buffer []byte) (int, error) {
	count, err := b.ReadCloser.Read(buffer)
	b.transfer.bytes.Add(int64(count))
	return count, err
}
