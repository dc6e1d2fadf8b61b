// Package queentest is for an application's tests. It has a job without a broker, and a real broker
// that the test starts.
package queentest

import (
	"cmp"
	"encoding/json"
	"testing"

	queen "queen.invalid/queen.git/clients/go"
	"queen.invalid/queen.git/clients/go/internal/bridge"
	"queen.invalid/queen.git/clients/go/internal/exact"
)

// NewJob returns the first delivery of a message, to pass to a handler. Set its Attempt for a later
// one, and call its Checkpoint for what an earlier one has left. The payload is encoded and decoded, as on its way through a broker.
// Set its Failure for a failure job, its Batch for a finishing job, and any text as its PartOf for a part.
func NewJob[T any](t testing.TB, message queen.Message) *queen.Job[T] {
	t.Helper()
	delivery, err := bridge.Deliver(message)
	if err != nil {
		t.Fatalf("invalid message: %v", err)
	}
	job := &queen.Job[T]{Delivery: delivery.(*queen.Delivery)}
	if err := exact.Unmarshal(job.JSON, &job.Data); err != nil {
		t.Fatalf("the payload cannot be decoded: %v", err)
	}
	return job
}

// Writes is what a handler has added to its job, including what its checkpoints would have committed.
type Writes struct {
	// Pushes has the plain messages. The jobs of a kind are only in Enqueued.
	Pushes []Push
	// Keys and Timers have the merged operations, with the fields of the HTTP API.
	Keys, Timers []map[string]any
	// Result is the value of SetResult, or null.
	Result json.RawMessage
	// Enqueued has the pushes and jobs, and then the timers, as [NewClient] lists them.
	Enqueued []Enqueued
	// Progress and Checkpoints have the value of each call.
	Progress, Checkpoints []json.RawMessage
}

// A Push is a message that a handler has added.
type Push struct {
	Queue, Partition string
	ID               string `json:"transactionId"`
	Headers          map[string]string
	Data             json.RawMessage `json:"payload"`
}

// WritesOf returns what would be committed with the job's ack. An invalid write fails the test.
func WritesOf[T any](t testing.TB, job *queen.Job[T]) Writes {
	t.Helper()
	var transaction struct {
		Operations []struct{ Items []Push }
		KV, Timers []map[string]any
	}
	var jobs writesBody
	var writes Writes
	body, result, steps, err := bridge.Writes(job.Delivery)
	if err == nil {
		err = cmp.Or(exact.Unmarshal(body, &transaction), json.Unmarshal(body, &jobs), json.Unmarshal(steps, &writes))
	}
	if err != nil {
		t.Fatalf("the job has an invalid write: %v", err)
	}
	var recorded recording
	recorded.add(jobs)
	writes.Keys, writes.Timers, writes.Result, writes.Enqueued = transaction.KV, transaction.Timers, result, recorded.jobs
	for _, operation := range transaction.Operations {
		writes.Pushes = append(writes.Pushes, operation.Items...)
	}
	return writes
}
