package queen

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
)

// A JobHandle is a job by its ID. Its calls fail with [ErrConflict] if several partitions have that ID.
// In each call, an empty group stands for [Kind.Group].
type JobHandle[R any] struct {
	// Pushed is set by Enqueue. A delayed job has no Offset, and a handle from [Kind.Job] only Queue and ID.
	Pushed
	client           *Client
	kind, key, group string
	hasOffset        bool
	// found is the partition in which a call has found the job.
	found atomic.Value
}

// Job returns the handle of a job that any process has enqueued, and sends nothing. A kind without a
// Name matches the jobs of every kind in its Queue. key may be empty, and otherwise shortens the search.
func (k Kind[P, R]) Job(client *Client, id, key string) *JobHandle[R] {
	return &JobHandle[R]{Pushed: Pushed{Queue: k.Queue, ID: id}, client: client, kind: k.Name, key: key, group: k.Group}
}

func (k Kind[P, R]) handleOf(client *Client, receipt *Receipt) *JobHandle[R] {
	return &JobHandle[R]{Pushed: receipt.pushed, client: client, kind: k.Name, group: k.Group, hasOffset: receipt.hasOffset}
}

// State is "scheduled", "waiting", "running", "retrying", "held", "completed", "cancelled", "replaced", or "failed" for a dead
// letter or a dropped job. It is "unknown" if the job is not found, or if only other groups read its partition.
// After a replay for this group, it is that of the copy.
func (h *JobHandle[R]) State(ctx context.Context, group string) (string, error) {
	entry, err := h.read(ctx, group)
	return cmp.Or(entry.State, "unknown"), err
}

// Progress decodes the latest value of [Delivery.Progress] into value, and reports whether there is one.
// A job that has ended has none.
func (h *JobHandle[R]) Progress(ctx context.Context, group string, value any) (bool, error) {
	entry, err := h.read(ctx, group)
	if err != nil || entry.Progress == nil {
		return false, err
	}
	return true, h.client.decode(entry.Progress, value)
}

// Result waits until ctx ends for the value that the handler returns, and needs [Kind.ResultTTL]. Concurrent calls share requests.
// If the job has ended without a result, the error is [ErrJobFailed] with the code "failed", "cancelled", "replaced",
// "expired" or "removed". It is [ErrNotFound] if there is no such job.
func (h *JobHandle[R]) Result(ctx context.Context, group string) (value R, err error) {
	wanted, err := h.prepareRead(ctx, group)
	if err != nil {
		return value, err
	}
	wanted.WantsResult = true
	entry, err := h.client.jobWaits.await(ctx, wanted)
	h.learn(entry.Partition)
	switch {
	case err != nil:
		return value, err
	case entry.Code != "":
		return value, newError(ErrJobFailed, "%s", entry.Error).withCode(entry.Code)
	case entry.Result == nil:
		return value, nil
	}
	return value, h.client.decode(entry.Result, &value)
}

// Cancel withdraws the job for all groups, also while it is delayed. The error is [ErrNotFound] if there is no such job.
func (h *JobHandle[R]) Cancel(ctx context.Context) (Cancellation, error) {
	var response struct {
		Cancellation
		Partition string
	}
	if err := h.check(ctx, "the cancellation of a job"); err != nil {
		return Cancellation{}, err
	}
	request := struct {
		jobName
		MessageID string `json:"messageId,omitempty"`
	}{h.name(), h.MessageID}
	err := h.client.transport.post(ctx, "/api/v1/jobs/cancel", request, &response, func() bool { return response.Partition != "" })
	h.learn(response.Partition)
	if errors.Is(err, ErrNotFound) && mayHaveTakenEffect(err) {
		// The attempt whose response was lost has removed the timer.
		err = nil
	}
	return response.Cancellation, err
}

func (h *JobHandle[R]) check(ctx context.Context, feature string) error {
	if err := checkNames(h.Queue, h.ID); err != nil {
		return err
	}
	return h.client.requireVersion(ctx, kindsVersion, feature)
}

func (h *JobHandle[R]) name() jobName {
	found, _ := h.found.Load().(string)
	name := jobName{Queue: h.Queue, ID: h.ID, Kind: h.kind, Key: h.key}
	name.learn(cmp.Or(found, h.Partition))
	return name
}

func (h *JobHandle[R]) learn(partition string) {
	if partition != "" {
		h.found.Store(partition)
	}
}

func (h *JobHandle[R]) prepareRead(ctx context.Context, group string) (jobRead, error) {
	wanted := jobRead{jobName: h.name(), Group: cmp.Or(group, h.group), MessageID: h.MessageID}
	if h.hasOffset {
		wanted.Offset = &h.Offset
	}
	if wanted.Group == "" {
		return wanted, noGroup(h.kind)
	}
	if err := checkNames(wanted.Group); err != nil {
		return wanted, err
	}
	return wanted, h.check(ctx, "the read of a job")
}

// read returns an empty entry for a job that is not found.
func (h *JobHandle[R]) read(ctx context.Context, group string) (jobEntry, error) {
	wanted, err := h.prepareRead(ctx, group)
	if err != nil {
		return jobEntry{}, err
	}
	entries, failure := h.client.transport.readJobs(ctx, []jobRead{wanted}, request{needsPermit: true})
	if failure == nil {
		if failure = entries[0].refusal(); failure == nil || failure.kind == ErrNotFound {
			h.learn(entries[0].Partition)
			return entries[0], nil
		}
	}
	return jobEntry{}, failure
}
