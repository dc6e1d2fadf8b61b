package queen

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"sync/atomic"
	"time"
)

// resolveInterval is how often a wait for a result asks whether a delayed job has been pushed or cancelled.
const resolveInterval = time.Second

var endings = map[string]string{"completed": "completed", "cancelled": "cancelled", "dead_letter": "failed", "dropped": "failed", "purged": "failed"}

// A JobHandle is a job by its ID. Its calls fail with [ErrConflict] if several partitions have that ID.
type JobHandle[R any] struct {
	// Pushed is set by Enqueue. A delayed job has only its Queue, Partition and ID, and a handle from [Kind.Job] only Queue and ID.
	Pushed
	client *Client
	key    string
	// found is the partition in which a call has found the job.
	found atomic.Value
}

// Job returns the handle of a job that any process has enqueued, and sends nothing. Only the kind's
// Queue is needed. key may be empty, and otherwise shortens the search.
func (k Kind[P, R]) Job(client *Client, id, key string) *JobHandle[R] {
	return &JobHandle[R]{Pushed: Pushed{Queue: k.Queue, ID: id}, client: client, key: key}
}

func (h *JobHandle[R]) partition() string {
	found, _ := h.found.Load().(string)
	return cmp.Or(found, h.Partition)
}

// State is "scheduled", "waiting", "running", "retrying", "held", "completed", "cancelled", or "failed" for a dead letter or a dropped
// job. It is "unknown" if nothing is stored, as after the cancellation of a delayed job, or if only other groups read the partition.
// After a replay for this group, it is that of the copy.
func (h *JobHandle[R]) State(ctx context.Context, group string) (string, error) {
	if h.partition() == "" {
		if _, err := h.send(ctx, http.MethodGet, url.Values{}); errors.Is(err, ErrNotFound) {
			return "unknown", nil
		} else if err != nil {
			return "unknown", err
		}
	}
	wanted := JobQuery{h.Queue, h.ID, h.partition()}
	jobs, err := h.client.findJob(ctx, wanted, url.Values{"consumerGroup": {group}})
	if len(jobs) > 0 && len(jobs[0].Groups) == 0 && jobs[0].Source == "message" {
		// The group does not read the partition. Only a lookup for all groups tells whether another one does.
		jobs, err = h.client.FindJob(ctx, wanted)
	}
	if slices.ContainsFunc(jobs, func(it JobReport) bool { return it.Source == "timer" }) {
		return "scheduled", nil
	}
	// The newest message comes first. A replay for another group says nothing about this one.
	for _, job := range jobs {
		switch at := slices.IndexFunc(job.Groups, func(it GroupReport) bool { return it.Name == group }); {
		case at < 0 && job.Status == "cancelled":
			return "cancelled", nil
		case len(job.Groups) == 0 && job.Source == "message":
			return "waiting", nil
		case at >= 0 && job.Groups[at].State != "ended":
			return job.Groups[at].State, nil
		case at >= 0 && job.Groups[at].SkipReason != "other_group":
			return cmp.Or(endings[job.Groups[at].Status], "unknown"), nil
		}
	}
	return "unknown", err
}

// Result is like the function [Result], and needs [Kind.ResultTTL]. The error is [ErrNotFound] if there is no such job.
func (h *JobHandle[R]) Result(ctx context.Context, group string) (value R, err error) {
	if h.MessageID != "" {
		return Result[R](ctx, h.client, h.Pushed, group)
	}
	for hasExisted := h.Partition != ""; ; hasExisted = true {
		found, err := h.send(ctx, http.MethodGet, url.Values{"consumerGroup": {group}})
		switch {
		case hasExisted && errors.Is(err, ErrNotFound):
			return value, newError(ErrJobFailed, "the delayed job was cancelled, or replaced by a debounce").withCode("cancelled")
		case err != nil:
			return value, err
		case !found.Scheduled:
			return Result[R](ctx, h.client, found.Pushed, group)
		}
		short, cancel := context.WithTimeout(ctx, resolveInterval)
		value, err = Result[R](short, h.client, Pushed{MessageID: found.MessageID}, group)
		if cancel(); !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			return value, err
		}
	}
}

// Cancel withdraws the job for all groups, also while it is delayed. The error is [ErrNotFound] if there is no such job.
func (h *JobHandle[R]) Cancel(ctx context.Context) (Cancellation, error) {
	found, err := h.send(ctx, http.MethodPost, url.Values{})
	if errors.Is(err, ErrNotFound) && mayHaveTakenEffect(err) {
		// The attempt whose response was lost has removed the timer.
		err = nil
	}
	return found.Cancellation, err
}

type foundJob struct {
	Pushed
	Cancellation
	Scheduled bool
}

// send resolves the ID with a GET, and cancels the job with a POST. It keeps the job's partition.
func (h *JobHandle[R]) send(ctx context.Context, method string, query url.Values) (found foundJob, err error) {
	fields := map[string]string{"queue": h.Queue, "transactionId": h.ID}
	if partition := h.partition(); partition != "" {
		fields["partition"] = partition
	} else if h.key != "" {
		fields["key"] = h.key
	}
	for name, value := range fields {
		query.Set(name, value)
	}
	call := request{path: "/api/v1/jobs/cancel", body: mustEncode(fields)}
	if method == http.MethodGet {
		call = request{method: method, path: "/api/v1/jobs/resolve?" + query.Encode()}
	}
	call.accept = into(&found, func() bool { return found.Partition != "" })
	if _, err := h.client.transport.call(ctx, call); err != nil {
		return found, err
	}
	h.found.Store(found.Partition)
	return found, nil
}
