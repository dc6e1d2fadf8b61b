package queen

import (
	"math/rand/v2"
	"sync"
	"time"
)

const (
	// deadlockDelay lets the other job take the locks first.
	deadlockDelay = 500 * time.Millisecond
	lockWaitsMax  = 10_000
	// attemptsExcused is the preset's maxDeliveries. Each further attempt may have given way in another process.
	attemptsExcused = 20
	doublingsMax    = 20
)

// lockWait is the wait of a guarded job for another lock (rule L3).
type lockWait struct{ messageID, lock string }

// patience has the limit of each job's next wait, if the job has given way in this process.
var patience = struct {
	sync.Mutex
	limits map[lockWait]time.Duration
}{limits: map[lockWait]time.Duration{}}

// begin returns the limit of the wait, and when it gives way. A wait that ends in any other way starts anew.
func (w lockWait) begin(ttl time.Duration, attempt int) (time.Duration, time.Time) {
	patience.Lock()
	defer patience.Unlock()
	limit := ttl
	for range min(attempt-attemptsExcused, doublingsMax) {
		limit = min(2*limit, max(ttl, 365*24*time.Hour))
	}
	limit = max(limit, patience.limits[w])
	delete(patience.limits, w)
	return limit, time.Now().Add(limit - rand.N(limit/2))
}

// giveWay doubles the limit, and returns a retry that does not count towards maxDeliveries.
func (w lockWait) giveWay(limit time.Duration) error {
	patience.Lock()
	defer patience.Unlock()
	for other := range patience.limits {
		if len(patience.limits) < lockWaitsMax {
			break
		}
		delete(patience.limits, other)
	}
	patience.limits[w] = 2 * limit
	return &retry{delay: deadlockDelay, refusal: "the job gave up its locks, because it has waited too long for another"}
}
