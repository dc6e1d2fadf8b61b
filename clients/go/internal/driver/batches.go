package main

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

const finishingKind = "mail.done"

type part struct {
	ID   string
	Data json.RawMessage
}

func (c command) kindNamed(name string) queen.Kind[json.RawMessage, any] {
	return command{Kind: name, Key: c.Key}.kind()
}

func (c command) batchOptions() queen.BatchOptions {
	return queen.BatchOptions{ID: c.ID, Deadline: time.Duration(c.DeadlineMs) * time.Millisecond}
}

// fill adds the parts. running is the job that commits the checkpoints, if there are any.
func (c command) fill(ctx context.Context, running *queen.Delivery) func(*queen.Batch) error {
	return func(batch *queen.Batch) error {
		for index, it := range c.Parts {
			err := c.kindNamed(defaultKind).EnqueuePart(ctx, batch, it.Data, queen.PartOptions{ID: it.ID})
			if err == nil && c.Checkpoints {
				err = running.Checkpoint(ctx, index+1)
			}
			if err != nil {
				return err
			}
		}
		if c.Abort {
			return errors.New("asked to abort")
		}
		return nil
	}
}

func (c command) callBatch(ctx context.Context) (fields, error) {
	kind := c.kindNamed(finishingKind)
	switch batch := kind.BatchOf(client, c.ID, c.Key); c.Op {
	case "batchCounts":
		counts, err := batch.Counts(ctx)
		return countsOf(counts), err
	case "batchCancel":
		_, err := batch.Cancel(ctx)
		return fields{}, err
	case "batchReplay":
		count, err := batch.Replay(ctx)
		return fields{"count": count}, err
	case "batchLetters":
		ids := []string{}
		for letter, err := range batch.DeadLetters(ctx) {
			if err != nil {
				return nil, err
			}
			ids = append(ids, letter.ID)
		}
		return fields{"ids": ids}, nil
	}
	batch, err := kind.Batch(ctx, client, c.Data, c.batchOptions(), c.fill(ctx, nil))
	if err != nil {
		return nil, err
	}
	return fields{"duplicate": batch.Duplicate}, nil
}

func countsOf(it queen.BatchCounts) fields {
	return fields{"reason": it.Reason, "total": it.Total, "pending": it.Pending, "completed": it.Completed, "failed": it.Failed, "cancelled": it.Cancelled}
}

func addBatches(ctx context.Context, job *queen.Job[orders]) error {
	for _, it := range job.Data.AddParts {
		if err := (command{}).kind().AddPart(ctx, job.Delivery, it.Data, queen.PartOptions{ID: it.ID}); err != nil {
			return err
		}
	}
	c := job.Data.Opens
	if c == nil {
		return nil
	}
	return c.kindNamed(finishingKind).BatchTx(ctx, job.Tx, c.Data, c.batchOptions(), c.fill(ctx, job.Delivery))
}

// withOrigin adds where a job comes from to its start event.
func withOrigin(job *queen.Delivery, event fields) fields {
	event["enqueuedAt"] = job.EnqueuedAt.UnixMilli()
	if it := job.Failure; it != nil {
		event["failure"] = fields{"kind": it.Kind, "error": it.Error, "expired": it.Expired, "deadLetterId": it.LetterID}
	}
	if job.Batch != nil {
		event["finished"] = countsOf(*job.Batch)
	}
	return event
}
