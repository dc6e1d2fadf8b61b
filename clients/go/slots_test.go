package queen

import (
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
