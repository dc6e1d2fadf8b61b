package queen

import (
	"context"
	"slices"
	"time"
)

const (
	progressInterval = time.Second
	progressBytesMax = 4096
)

// Progress shows a value of up to 4,096 bytes of JSON in the job's lookup. It does not wait: the newest value is
// written once a second, and a failure of that is logged. Its error is about the call, and does not fail the job.
func (d *Delivery) Progress(value any) error {
	text, err := d.stepValue(value, progressBytesMax)
	if err == nil && d.lane == nil {
		return d.add(nil, func() { d.recorded.Progress = append(d.recorded.Progress, text) })
	}
	if err == nil && d.newestProgress.Swap(&text) == nil {
		go d.writeProgress()
	}
	return err
}

// writeProgress runs for as long as newestProgress is set.
func (d *Delivery) writeProgress() {
	l, step := d.lane, d.lane.placeOf(d)
	for isDue := true; isDue && d.isOpen(); {
		value := d.newestProgress.Load()
		step.LeaseID, step.Progress = l.id, *value
		t := &ticket{lane: l, body: mustEncode(map[string]any{"job": step}), isWanted: d.isOpen}
		if l.progress.submit(t); t.err != nil && t.err.kind != ErrUnavailable {
			l.note("cannot store the job's progress", d, t.err)
			return
		}
		isDue = sleep(l.ctx, progressInterval) && (t.err != nil || !d.newestProgress.CompareAndSwap(value, nil))
	}
}

// sendProgress makes one attempt for several jobs (rule D5). A rollback means a lost lease or a
// cancellation, which the worker learns by itself.
func (c *consumer) sendProgress(tickets []*ticket) {
	err := c.postProgress(c.requests, tickets)
	for _, t := range tickets {
		if err != nil && len(tickets) > 1 && (err.isAboutContent() || err.kind == ErrNotFound) {
			// A refusal of the whole request says nothing about any one job.
			c.sendProgress([]*ticket{t})
		} else if err != nil {
			t.err = err
		}
	}
}

func (c *consumer) postProgress(ctx context.Context, tickets []*ticket) *Error {
	if tickets = slices.DeleteFunc(slices.Clone(tickets), func(t *ticket) bool { return !t.isWanted() }); len(tickets) == 0 {
		return nil
	}
	var lone decision
	var elements []element
	call := request{path: transactionPath, body: tickets[0].body, accept: into(&lone, lone.isComplete), isOnce: true, needsPermit: true}
	call.begin = func() bool { return slices.ContainsFunc(tickets, func(t *ticket) bool { return t.isWanted() }) }
	if len(tickets) > 1 {
		call.path, call.body = txBatchPath, list(txBatchStart, bodiesOf(tickets), txBatchEnd)
		call.accept = into(&elements, func() bool { return len(elements) == len(tickets) })
	}
	if _, err := c.transport.call(ctx, call); err != nil {
		return err
	}
	for index, it := range elements {
		tickets[index].err = it.outcome((*decision).isComplete).err
	}
	return nil
}
