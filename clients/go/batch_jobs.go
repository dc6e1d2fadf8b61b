package queen

import (
	"context"
	"slices"
	"time"
)

// A finishingJob names a batch. Each write to the batch repeats it.
type finishingJob struct {
	name       jobName
	json       []byte
	deadlineMs int64
}

// A batchWrite opens a batch unless it exists, adds parts, and may seal it.
type batchWrite struct {
	parts [][]byte
	seals bool
	// These are empty in a transaction.
	messageID, callKey string
}

func (k Kind[P, R]) finishingJob(ctx context.Context, client *Client, payload P, options BatchOptions) (*finishingJob, error) {
	if options.Deadline < 0 {
		return nil, invalid("the deadline of a batch must not be negative")
	}
	job, err := k.draftInBatch(client, payload, options.ID)
	if err != nil {
		return nil, err
	}
	fields, text, err := client.encodeInBatch(ctx, job)
	if err != nil {
		return nil, err
	}
	name := jobName{Queue: fields.Queue, Kind: fields.Kind, ID: fields.ID, Key: fields.Key}
	return &finishingJob{name, text, roundUp(options.Deadline, time.Millisecond)}, nil
}

// with returns the job in the form of the HTTP API.
func (j *finishingJob) with(write batchWrite) []byte {
	settings := mustEncode(struct {
		Seal       bool   `json:"seal"`
		DeadlineMs int64  `json:"deadlineMs,omitempty"`
		MessageID  string `json:"messageId,omitempty"`
	}{write.seals, j.deadlineMs, write.messageID})
	var key []byte
	if write.callKey != "" {
		key = append([]byte(`,"idempotencyKey":`), mustEncode(write.callKey)...)
	}
	return slices.Concat(j.json[:len(j.json)-1], key, []byte(`,"batch":`), settings[:len(settings)-1], list(`,"parts":[`, write.parts, "]}}"))
}

func (k Kind[P, R]) draftPart(client *Client, payload P, options PartOptions) (draft, error) {
	if k.Group == "" {
		return draft{}, invalid("the kind %q names no consumer group, which a part of a batch needs: set its Group", k.Name)
	}
	job, err := k.draftInBatch(client, payload, options.ID)
	job.rules.Group = k.Group
	return job, err
}

// draftInBatch is for a part or a finishing job.
func (k Kind[P, R]) draftInBatch(client *Client, payload P, id string) (draft, error) {
	if k.Unique != nil || k.Debounce != nil {
		return draft{}, invalid("the kind %q is unique or debounced, so it cannot be a part of a batch or finish one", k.Name)
	}
	job, err := k.draft(client, payload, EnqueueOptions{ID: id})
	job.hasNoCallKey = true
	return job, err
}

// encodeInBatch refuses a generated ID, which another run of the producer would not repeat.
func (c *Client) encodeInBatch(ctx context.Context, job draft) (jobFields, []byte, error) {
	if job.ID == job.callKey {
		const text = "a batch and its parts need IDs, so that their producer can run again: set ID in the options, or in the kind %q"
		return jobFields{}, nil, invalid(text, job.kind)
	}
	return c.encodeJob(ctx, job)
}
