package queen

import (
	"context"
	"slices"
)

// BatchTx is like [Kind.Batch], but adds the batch to a transaction, such as a job's Tx. In a handler, the parts so far are
// committed with each checkpoint. If the batch is sealed already, the broker skips it, and commits the rest.
func (k Kind[P, R]) BatchTx(ctx context.Context, tx *Tx, payload P, options BatchOptions, fill func(*Batch) error) error {
	job, err := k.finishingJob(ctx, tx.client, payload, options)
	if err != nil {
		return tx.add(err, nil)
	}
	writer := batchInTx{tx, job}
	if err := writer.write(nil, false); err != nil {
		return err
	}
	batch := &Batch{client: tx.client, writer: writer}
	err = batch.run(ctx, fill)
	if batch.err != nil {
		// As after any invalid write, the commit fails, also if the caller ignores the error.
		tx.add(batch.err, nil)
	}
	return err
}

// AddPart is like [Kind.EnqueueTx] for a running part of a batch, but the new job becomes a part of that batch.
// The kind needs a Group.
func (k Kind[P, R]) AddPart(ctx context.Context, running *Delivery, payload P, options PartOptions) error {
	if running.PartOf == "" {
		return running.add(invalid("the job %q is not a part of a batch: use EnqueueTx, or BatchTx for a new batch", running.ID), nil)
	}
	job, err := k.draftPart(running.client, payload, options)
	if err != nil {
		return running.add(err, nil)
	}
	job.rules.PartOf = running.PartOf
	return running.addJob(ctx, job)
}

// batchInTx only appends to its transaction, which a checkpoint may empty at any time.
type batchInTx struct {
	tx  *Tx
	job *finishingJob
}

func (b batchInTx) add(_ context.Context, part []byte) error { return b.write(part, false) }
func (b batchInTx) seal(context.Context) error               { return b.write(nil, true) }
func (batchInTx) flush(context.Context) error                { return nil }
func (batchInTx) isDuplicate() bool                          { return false }

func (b batchInTx) write(part []byte, seals bool) error {
	write := pushWrite{json: part, jobQueue: b.job.name.Queue, batch: b.job, seals: seals}
	return b.tx.add(nil, func() { b.tx.pushes = append(b.tx.pushes, write) })
}

// mergeBatches makes one job of all writes to a batch, in the place of the first.
func mergeBatches(pushes []pushWrite) (merged []pushWrite) {
	if !slices.ContainsFunc(pushes, func(it pushWrite) bool { return it.batch != nil }) {
		return pushes
	}
	batches := map[*finishingJob]batchWrite{}
	for _, it := range pushes {
		write, isKnown := batches[it.batch]
		if !isKnown {
			merged = append(merged, it)
		}
		if it.batch != nil {
			if it.json != nil {
				write.parts = append(write.parts, it.json)
			}
			write.seals = write.seals || it.seals
			batches[it.batch] = write
		}
	}
	for index, it := range merged {
		if it.batch != nil {
			merged[index] = pushWrite{json: it.batch.with(batches[it.batch]), jobQueue: it.jobQueue}
		}
	}
	return merged
}
