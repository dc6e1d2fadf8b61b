package queen

import (
	"slices"
	"time"
)

const (
	// spareWindow is how long a spare lane waits for a slot.
	spareWindow = 50 * time.Millisecond
	// A spare waits for about 1/finishedPerSpare of the window, so that few are released.
	finishedPerSpare = 2
	sparesPerSlot    = 3
	// sparePause follows a redelivered job that found no slot.
	sparePause = time.Second
)

// slots bounds the running handlers, and decides how many partitions each pop asks for (rules W27
// and W28). The consumer's mutex protects it.
type slots struct {
	concurrency int
	// busy counts the lanes that have a slot, and occupied those that no pop has replaced yet.
	busy, occupied int
	// asked is by how much the pops in flight can raise occupied.
	asked int
	// waiting has the spare lanes, oldest first.
	waiting []*lane
	// finished has the times at which the latest short lanes were completed, oldest first.
	finished []time.Time
	// areAllowed is what the latest response with messages has said about spares.
	areAllowed  bool
	pausedUntil time.Time
	// hasBacklog tells that the latest ack got all that it asked for.
	hasBacklog bool
}

// room returns how many more partitions the worker may ask for. It is negative if it has too many.
func (s *slots) room() int {
	if len(s.finished) > 0 {
		oldest := time.Now().Add(-spareWindow)
		for len(s.finished) > 0 && s.finished[0].Before(oldest) {
			s.finished = s.finished[1:]
		}
	}
	return s.concurrency + (len(s.finished)+finishedPerSpare-1)/finishedPerSpare - s.occupied - s.asked
}

// forPoll leaves spares to the acks, which get them without a sync of their own. Without a backlog
// it takes half, so that a poll is open while the acks wait.
func (s *slots) forPoll() int {
	free := s.concurrency - s.occupied - s.asked
	if s.hasBacklog {
		return free
	}
	return max(free, (s.room()+1)/2)
}

// forAck returns the partitions for a request that ends so many lanes.
func (s *slots) forAck(ended int) int {
	extra := s.room()
	if !s.hasBacklog {
		extra = min(extra, 1)
	}
	least := 0
	if len(s.waiting) == 0 {
		// A poll that has asked for spares must not make a free slot wait.
		least = min(ended, s.concurrency)
	}
	return min(max(ended+extra, least), popPartitionsMax)
}

// add gives a new lane a slot, or makes it wait for one.
func (s *slots) add(l *lane) {
	s.occupied, l.isCounted, l.since = s.occupied+1, true, time.Now()
	if s.busy < s.concurrency || l.alone != nil {
		s.busy, l.hasSlot = s.busy+1, true
		return
	}
	l.turn = make(chan struct{})
	if s.waiting = append(s.waiting, l); l.jobs[0].Attempt > 1 {
		// A second crash must not count against a job that has not run.
		s.pausedUntil = l.since.Add(sparePause)
		s.dropSpares()
	} else if !s.areAllowed || l.since.Before(s.pausedUntil) {
		s.dropSpares()
	}
}

// free passes a lane's slot on, if it has one.
func (s *slots) free(l *lane) {
	if !l.hasSlot {
		return
	}
	if l.hasSlot = false; len(s.waiting) == 0 || s.busy > s.concurrency {
		s.busy--
		return
	}
	next := s.waiting[0]
	s.waiting = slices.Delete(s.waiting, 0, 1)
	next.hasSlot = true
	close(next.turn)
}

// retire forgets a lane that runs no more jobs.
func (s *slots) retire(l *lane) {
	if s.free(l); l.isCounted {
		s.occupied, l.isCounted = s.occupied-1, false
	}
}

// dropSpares makes the waiting lanes release their partitions.
func (s *slots) dropSpares() {
	for _, l := range s.waiting {
		close(l.turn)
	}
	s.waiting, s.finished = nil, nil
}

// dropOwnSpares does that for the lanes of one lease, which have all waited equally long.
func (l *lease) dropOwnSpares() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.slots.waiting = slices.DeleteFunc(l.slots.waiting, func(it *lane) bool {
		if it.lease == l {
			close(it.turn)
		}
		return it.lease == l
	})
}

// freeEarly frees the slot of a lane whose last job is completed, before its ack is durable.
func (l *lane) freeEarly() {
	l.mu.Lock()
	defer l.mu.Unlock()
	s, now := &l.slots, time.Now()
	if !s.areAllowed || l.isCareful || l.suspect != nil || now.Before(s.pausedUntil) {
		return
	}
	if now.Sub(l.since)-l.waited < spareWindow {
		s.finished = append(s.finished[max(len(s.finished)+1-finishedPerSpare*sparesPerSlot*s.concurrency, 0):], now)
	}
	l.isFinished = true
	s.free(l)
	l.wakePoll()
}

// beCareful keeps the lane's slot until its ack is durable, and releases the worker's spares.
func (l *lane) beCareful() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isCareful = true
	l.slots.dropSpares()
}

// awaitSlot reports whether a spare lane has got a slot in time.
func (l *lane) awaitSlot() bool {
	select {
	case <-l.turn:
	case <-l.ctx.Done():
	case <-l.stopping.Done():
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.hasSlot {
		l.slots.waiting = without(l.slots.waiting, l)
	}
	l.waited = time.Since(l.since)
	return l.hasSlot
}
