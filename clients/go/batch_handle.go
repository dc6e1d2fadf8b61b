package queen

import (
	"context"
	"iter"
	"time"
)

// BatchCounts has the parts of a batch, each counted by its first ending.
type BatchCounts struct {
	Total, Pending, Completed, Failed, Cancelled int
	// State is "open", "sealed" or "finished".
	State string
	// Reason is "done" or "deadline" for a finished batch, and "cancelled" from a cancel on.
	Reason string
	// Deadline is not set for a finishing job.
	Deadline time.Time
}

// A BatchHandle is a batch by its ID. Its calls fail with [ErrNotFound] if the broker does not have it.
type BatchHandle[R any] struct {
	// Job is the finishing job, which is "scheduled" until the batch finishes.
	Job *JobHandle[R]
	// Duplicate tells that [Kind.Batch] has found the batch sealed.
	Duplicate bool
	client    *Client
	name      jobName
}

type storedBatch struct {
	BatchCounts
	// ID is the broker's own name for the batch, which selects its dead letters.
	ID     string
	Queues []string
}

// BatchOf returns the handle of the batch whose finishing job has this kind, ID and customer key. It sends nothing.
func (k Kind[P, R]) BatchOf(client *Client, id, key string) *BatchHandle[R] {
	return newBatchHandle[R](client, jobName{Queue: k.Queue, Kind: k.Name, ID: id, Key: key}, k.Group)
}

func newBatchHandle[R any](client *Client, name jobName, group string) *BatchHandle[R] {
	kind := Kind[any, R]{Name: name.Kind, Queue: name.Queue, Group: group}
	return &BatchHandle[R]{Job: kind.Job(client, name.ID, name.Key), client: client, name: name}
}

// Counts can read a finished batch for at least an hour, and for seven days if parts have failed.
func (h *BatchHandle[R]) Counts(ctx context.Context) (BatchCounts, error) {
	batch, err := h.call(ctx, "/read")
	return batch.BatchCounts, err
}

// Cancel seals the batch, and starts to cancel its pending parts. The finishing job then runs, and is told so.
func (h *BatchHandle[R]) Cancel(ctx context.Context) (BatchCounts, error) {
	batch, err := h.call(ctx, "/cancel")
	return batch.BatchCounts, err
}

// DeadLetters yields those of the parts, the oldest of each queue first, and ends after an error.
func (h *BatchHandle[R]) DeadLetters(ctx context.Context) iter.Seq2[FailedMessage, error] {
	return func(yield func(FailedMessage, error) bool) {
		batch, err := h.call(ctx, "/read")
		if err != nil {
			yield(FailedMessage{}, err)
			return
		}
		for _, queue := range batch.Queues {
			for letter, err := range h.client.AllDeadLetters(ctx, DeadLetterFilter{Queue: queue, Batch: batch.ID}) {
				if !yield(letter, err) || err != nil {
					return
				}
			}
		}
	}
}

// Replay is [Client.ReplayAll] for the dead letters of the parts. It changes no count.
func (h *BatchHandle[R]) Replay(ctx context.Context) (total int, err error) {
	batch, err := h.call(ctx, "/read")
	if err != nil {
		return 0, err
	}
	for _, queue := range batch.Queues {
		count, err := h.client.ReplayAll(ctx, DeadLetterFilter{Queue: queue, Batch: batch.ID})
		if total += count; err != nil {
			return total, err
		}
	}
	return total, nil
}

func (h *BatchHandle[R]) call(ctx context.Context, action string) (batch storedBatch, err error) {
	if err := h.Job.check(ctx, "a batch"); err != nil {
		return batch, err
	}
	err = h.client.transport.post(ctx, batchPath+action, h.name, &batch, func() bool { return batch.ID != "" })
	return batch, err
}
