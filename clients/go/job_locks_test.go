package queen

import (
	"testing"
	"time"
)

func TestPatienceDoublesWithEachDelivery(t *testing.T) {
	for _, it := range []struct {
		attempt                int
		hasDeadline, isCounted bool
		longest                time.Duration
	}{
		{1, false, false, 30 * time.Second},
		{3, false, false, 2 * time.Minute},
		{8, false, false, time.Hour},
		{9, false, true, time.Hour},
		{9, true, false, 128 * time.Minute},
		{1 << 30, true, true, forever},
	} {
		limit, givesWay := patience(30*time.Second, it.attempt, it.hasDeadline)
		if limit < it.longest/2 || limit > it.longest || (givesWay.refusal == "") != it.isCounted {
			t.Errorf("%+v: got %v and %+v", it, limit, givesWay)
		}
	}
}
