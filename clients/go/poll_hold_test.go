package queen

import (
	"testing"
	"time"
)

func TestWhenAWorkerLeavesThePopToItsAck(t *testing.T) {
	later := time.Now().Add(time.Hour)
	for name, change := range map[string]func(*consumer){
		"held":         func(*consumer) {},
		"quiet client": func(c *consumer) { c.client.acks.busyUntil.Store(nil); c.client.acks.noteParts(busyParts - 1) },
		"no job":       func(c *consumer) { c.slots.occupied = 0 },
		"no short job": func(c *consumer) { c.slots.finished = nil },
		"empty pop":    func(c *consumer) { c.endPop(pop{tickets: []*ticket{}}, nil, later) },
		"end of the hold": func(c *consumer) {
			c.mu.Lock()
			c.pollPacer.limit = pollHold
			c.wakePoll()
			c.mu.Unlock()
			<-c.changed
		},
	} {
		client, err := New([]string{"http://127.0.0.1:1"}, Options{})
		if err != nil {
			t.Fatal(err)
		}
		c := newConsumer(t.Context(), newWorker(client, "q", "g", WorkerOptions{Concurrency: 2}, false, nil))
		client.acks.busyUntil.Store(&later)
		c.slots.occupied, c.slots.finished, c.pollPacer.limit = 1, []time.Time{later}, time.Hour
		c.pollPacer.start()
		if change(c); (c.beginPoll() == 0) != (name == "held") {
			t.Errorf("%s: the decision is wrong", name)
		}
	}
}
