package queen

import (
	"sync"
	"time"
)

// A pacer holds a further request back while the latest one is young, so that more calls share the
// next. A request that hangs therefore delays the others only for a short time.
type pacer struct {
	// mu is the owner's mutex, and guards the pacer. dispatch is called with it when a hold ends.
	mu       *sync.Mutex
	dispatch func()
	limit    time.Duration

	startedAt time.Time
	isArmed   bool
}

// start records the start of a request, and returns that time.
func (p *pacer) start() time.Time {
	p.startedAt = time.Now()
	return p.startedAt
}

// end lifts the hold until the next start.
func (p *pacer) end() { p.startedAt = time.Time{} }

// holds reports whether a further request must wait.
func (p *pacer) holds() bool {
	left := p.limit - time.Since(p.startedAt)
	// The timer is never stopped: one that fires early costs less than one for each request.
	if left > 0 && !p.isArmed {
		p.isArmed = true
		time.AfterFunc(left, p.wake)
	}
	return left > 0
}

func (p *pacer) wake() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isArmed = false
	p.dispatch()
}
