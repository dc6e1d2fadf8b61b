package queen

import (
	"context"
	"testing"
	"time"
)

func TestRedeliveredJobWithoutSlotStopsSpares(t *testing.T) {
	s := &slots{concurrency: 1, areAllowed: true}
	add := func(attempt int) *lane {
		job := &Delivery{}
		job.Attempt = attempt
		l := &lane{jobs: []*Delivery{job}}
		s.add(l)
		return l
	}
	expect := func(waiting int, when string) {
		t.Helper()
		if len(s.waiting) != waiting {
			t.Fatalf("%s: %d spares, expected %d", when, len(s.waiting), waiting)
		}
	}
	add(1)
	add(1)
	expect(1, "behind a running job")
	redelivered := add(2)
	expect(0, "after a redelivered job")
	if pause := s.pausedUntil.Sub(redelivered.since); pause != time.Second {
		t.Fatalf("the pause is %v", pause)
	}
	s.pausedUntil = time.Now().Add(time.Hour)
	add(1)
	expect(0, "during the pause")
	s.pausedUntil = time.Now()
	add(1)
	expect(1, "after the pause")
}

func TestWhatEndsTheWaitOfASpare(t *testing.T) {
	c := &consumer{jobs: t.Context(), slots: slots{areAllowed: true}}
	c.stopping, c.stop = context.WithCancel(t.Context())
	first, second := c.newLease("first", time.Now()), c.newLease("second", time.Now())
	for _, l := range []*lease{first, second, first} {
		spare := l.addLane("id", "p")
		spare.jobs = []*Delivery{{}}
		c.slots.add(spare)
	}
	first.dropOwnSpares()
	if first.lanes[0].awaitSlot() || first.lanes[1].awaitSlot() || len(c.slots.waiting) != 1 {
		t.Fatalf("%d spares wait after the window of one lease", len(c.slots.waiting))
	}
	c.stop()
	if second.lanes[0].awaitSlot() || len(c.slots.waiting) != 0 {
		t.Fatal("a spare has outlasted the stop")
	}
}
