package queentest

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

// Enqueued is a job or a plain message.
type Enqueued struct {
	// Partition begins with Key and a slash, if there is a key. It is empty for an unordered job of a kind,
	// whose partition the broker chooses. The ID of a kind's schedule is its name.
	Kind, Queue, Key, Partition, ID, Cron string
	Delay                                 time.Duration
	At                                    time.Time
	Payload                               json.RawMessage
	// Unique and Debounce are the names that the job's kind gives.
	Unique, Debounce string
}

// NewClient returns a client that needs no broker, and a function that lists its jobs so far, also duplicates. Enqueues,
// pushes, timers and commits succeed, and writes of keys are dropped. Any other call fails with [queen.ErrInvalid].
func NewClient(t testing.TB, middleware ...queen.Middleware) (*queen.Client, func() []Enqueued) {
	r := &recorder{}
	client, err := queen.New([]string{"http://recording.invalid"}, queen.Options{Transport: r, Middleware: middleware})
	if err != nil {
		t.Fatal(err)
	}
	return client, func() []Enqueued { r.Lock(); defer r.Unlock(); return slices.Clone(r.enqueued) }
}

type recorder struct {
	sync.Mutex
	enqueued []Enqueued
}

func (r *recorder) RoundTrip(call *http.Request) (_ *http.Response, err error) {
	r.Lock()
	defer r.Unlock()
	response := httptest.NewRecorder()
	var answer any = json.RawMessage(`{"raft":{"kinds":15,"clusterVersion":15}}`)
	switch call.URL.Path {
	case "/health":
	case "/api/v1/push", "/api/v1/jobs/enqueue", "/api/v1/transaction":
		var body writesBody
		err = errors.Join(json.NewDecoder(call.Body).Decode(&body), call.Body.Close())
		r.enqueued, answer = append(r.enqueued, body.enqueued()...), body.answer()
	default:
		response.Code, answer = http.StatusBadRequest, map[string]string{"error": "a recording client only stores jobs: use StartBroker"}
	}
	err = errors.Join(err, json.NewEncoder(response.Body).Encode(answer))
	return response.Result(), err
}

// writesBody is the body of a push, an enqueue or a transaction.
type writesBody struct {
	Operations          []writesBody
	Items, Jobs, Timers []write
}

// A write is a message, a job or an operation on a timer. Only a job has Kind.
type write struct {
	Push
	Op, Txn, Cron                                         string
	Kind, Key, Unique, Debounce, Schedule, IdempotencyKey string
	DelayMs                                               int64
	DeliverAt                                             time.Time
}

func (b writesBody) enqueued() (jobs []Enqueued) {
	for _, inner := range b.Operations {
		jobs = append(jobs, inner.enqueued()...)
	}
	for _, it := range slices.Concat(b.Items, b.Jobs, b.Timers) {
		if it.Op == "" || it.Op == "schedule" {
			jobs = append(jobs, it.enqueued())
		}
	}
	return jobs
}

func (w write) enqueued() Enqueued {
	job := Enqueued{
		Kind: cmp.Or(w.Kind, w.Headers["kind"]), Queue: w.Queue, Key: w.Key, Partition: w.Partition,
		ID: cmp.Or(w.ID, w.Txn, w.Schedule, w.IdempotencyKey), Payload: w.Data, Unique: w.Unique, Debounce: w.Debounce,
		Cron: w.Cron, Delay: time.Duration(w.DelayMs) * time.Millisecond, At: w.DeliverAt,
	}
	if w.Kind == "" {
		job.Key = w.Partition[:max(strings.Index(w.Partition, "/"), 0)]
	} else if w.Key != "" && w.Partition != "" {
		job.Partition = w.Key + "/" + w.Partition
	}
	return job
}

// answer says that everything was stored.
func (b writesBody) answer() any {
	switch {
	case b.Items != nil:
		return slices.Repeat([]map[string]string{{"status": "queued", "message_id": "recorded"}}, len(b.Items))
	case b.Jobs != nil:
		return map[string]any{"jobs": b.jobResults()}
	}
	var results []any
	for _, inner := range b.Operations {
		results = append(results, inner.jobResults()...)
	}
	return map[string]any{"success": true, "results": append(results, map[string]bool{"applied": true})}
}

func (b writesBody) jobResults() (results []any) {
	for _, it := range b.Jobs {
		job := it.enqueued()
		result := map[string]string{"type": "enqueue", "status": "stored", "transactionId": job.ID, "partition": job.Partition, "messageId": "recorded"}
		if it.Schedule != "" {
			result["timerKey"] = strings.TrimPrefix(cmp.Or(job.Partition, job.Key)+"/"+it.Schedule, "/")
		}
		results = append(results, result)
	}
	return results
}
