package queen

import (
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// partsMax is the API's limit for one request.
	partsMax = 64
	// A request of this size takes no further part, so that it rarely exceeds requestBytesMax.
	pooledBytesMax = requestBytesMax / 4
	// An ack waits at most stallAfter for the requests of other workers, and urgentHold if it keeps a slot.
	urgentHold = 5 * time.Millisecond
	// The pool is closed for so long after a refusal of its route, and after any other failure.
	closedAfterRefusal = time.Minute
	closedAfterFailure = time.Second
)

// ackPool lets the acks of all workers of a client share requests (rule W30). Each worker's line
// keeps its tickets until a request starts, and keeps its own limit on requests.
type ackPool struct {
	transport *transport
	busyUntil atomic.Pointer[time.Time]

	// mu also guards the lines.
	mu sync.Mutex
	// offered has the lines that have tickets and room for a request, oldest first.
	offered           []*line
	workers, requests int
	// isSenderDue is true while a sender has yet to take its parts.
	isSenderDue bool
	// isUrgent tells that a waiting ack keeps its slot. urgentPacer then applies.
	isUrgent           bool
	pacer, urgentPacer pacer
	// openAt ends the pause after a failure.
	openAt time.Time
}

func newAckPool(t *transport) *ackPool {
	p := &ackPool{transport: t}
	p.pacer = pacer{mu: &p.mu, dispatch: p.dispatch, limit: stallAfter}
	p.urgentPacer = pacer{mu: &p.mu, dispatch: p.dispatch, limit: urgentHold}
	return p
}

func (p *ackPool) addWorkers(count int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.workers += count
}

// isOpen reports whether lines may offer their tickets.
func (p *ackPool) isOpen() bool {
	return p.workers > 1 && p.transport.BatchSize > 1 && time.Now().After(p.openAt)
}

func (p *ackPool) offer(l *line) {
	p.offered = append(p.offered, l)
	p.dispatch()
}

// hurry shortens the wait of the offered lines.
func (p *ackPool) hurry() {
	p.isUrgent = true
	p.dispatch()
}

func (p *ackPool) dispatch() {
	if len(p.offered) == 0 || p.isSenderDue {
		return
	}
	pacer := &p.pacer
	if p.isUrgent {
		pacer = &p.urgentPacer
	}
	if p.requests < p.offered[0].sendersMax || !pacer.holds() {
		p.requests, p.isSenderDue = p.requests+1, true
		go p.send()
	}
}

// send makes one request.
func (p *ackPool) send() {
	growSenderStack()
	p.mu.Lock()
	gather(&p.mu, partsMax, func() int { return len(p.offered) })
	p.pacer.start()
	p.urgentPacer.start()
	parts, isOpen := p.take(), p.isOpen()
	p.isSenderDue, p.isUrgent = false, p.isUrgent && len(p.offered) > 0
	p.dispatch()
	p.mu.Unlock()
	if len(parts) == 1 {
		p.sendApart(parts[0])
	} else if !isOpen || !p.sendTogether(parts) {
		for _, it := range parts {
			go p.sendApart(it)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.requests--
	p.dispatch()
}

// take returns one part for each of the oldest lines.
func (p *ackPool) take() (parts []*ackPart) {
	room, size := p.transport.BatchSize, 0
	for _, l := range p.offered[:min(len(p.offered), partsMax)] {
		if room == 0 || size >= pooledBytesMax {
			break
		}
		part := &ackPart{line: l, tickets: l.take(room)}
		for _, t := range part.tickets {
			room, size = room-1, size+t.size()
		}
		parts = append(parts, part)
	}
	p.offered = slices.Delete(p.offered, 0, len(parts))
	for _, it := range parts {
		it.line.isOffered = false
		it.line.dispatch()
	}
	return parts
}

// sendApart uses the worker's own route.
func (p *ackPool) sendApart(part *ackPart) {
	part.line.send(part.tickets)
	p.finish(part)
}

// sendTogether reports whether the tickets have a result. They have none after a refusal of the whole request.
func (p *ackPool) sendTogether(parts []*ackPart) bool {
	p.noteParts(len(parts))
	err := p.transport.sendParts(parts)
	if err != nil {
		// A proxy may pass only the routes that it knows, so the repetitions take those.
		pause := closedAfterFailure
		if err.Status/100 == 4 && err.Status != http.StatusRequestTimeout && err.Status != http.StatusTooManyRequests {
			pause = closedAfterRefusal
		}
		p.mu.Lock()
		if openAt := time.Now().Add(pause); openAt.After(p.openAt) {
			p.openAt = openAt
		}
		p.mu.Unlock()
		if err.kind != ErrUnavailable {
			return false
		}
	}
	p.finish(parts...)
	return true
}

func (p *ackPool) finish(parts ...*ackPart) {
	for _, it := range parts {
		wake(it.tickets)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, it := range parts {
		it.line.senderEnded()
	}
}
