package queentest

import (
	"slices"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

// A Batch is what has been written to a batch. It stores a part's ID once, and has no dead letters.
type Batch struct {
	Deadline          time.Duration
	Parts             []Enqueued
	Sealed, Cancelled bool
	// No part runs, so a test sets these for [queen.BatchHandle.Counts].
	Completed, Failed int
}

// batchWrite is the field "batch" of a finishing job.
type batchWrite struct {
	Parts      []write
	Seal       bool
	DeadlineMs int64
}

// report stands for the broker's.
func (b *Batch) report() any {
	counts := queen.BatchCounts{Total: len(b.Parts), Completed: b.Completed, Failed: b.Failed, State: "open"}
	switch left := counts.Total - b.Completed - b.Failed; {
	case b.Cancelled:
		counts.Cancelled, counts.State, counts.Reason = left, "finished", "cancelled"
	case !b.Sealed:
		counts.Pending = left
	case left > 0:
		counts.Pending, counts.State = left, "sealed"
	default:
		counts.State, counts.Reason = "finished", "done"
	}
	return struct {
		queen.BatchCounts
		ID string
	}{counts, "recorded"}
}

func (b *Batch) cancel() {
	if !b.Sealed || len(b.Parts) > b.Completed+b.Failed {
		b.Sealed, b.Cancelled = true, true
	}
}

func (e Enqueued) identity() [4]string { return [4]string{e.Queue, e.Kind, e.Key, e.ID} }

// batchOf returns nil if the finishing job has not been recorded.
func (r *recording) batchOf(job Enqueued) *Batch {
	at := slices.IndexFunc(r.jobs, func(it Enqueued) bool { return it.Batch != nil && it.identity() == job.identity() })
	if at < 0 {
		return nil
	}
	return r.jobs[at].Batch
}

// addToBatch reports whether the batch was sealed already.
func (r *recording) addToBatch(job Enqueued, write *batchWrite) (batch *Batch, isDuplicate bool) {
	if batch = r.batchOf(job); batch == nil {
		batch = &Batch{Deadline: time.Duration(write.DeadlineMs) * time.Millisecond}
		job.Batch = batch
		r.jobs = append(r.jobs, job)
	} else if batch.Sealed {
		return batch, true
	}
	known := map[[4]string]bool{}
	for _, part := range batch.Parts {
		known[part.identity()] = true
	}
	for _, it := range write.Parts {
		it.PartOf = job.ID
		if part := it.enqueued(); !known[part.identity()] {
			known[part.identity()] = true
			batch.Parts, r.jobs = append(batch.Parts, part), append(r.jobs, part)
		}
	}
	batch.Sealed = write.Seal
	return batch, false
}
