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
	// Priority is empty for a normal job. OnFailure is the name of that kind.
	Priority  queen.Priority
	Expiry    time.Duration
	OnFailure string
	// PartOf is the ID of a part's batch. After [queen.Kind.AddPart], it is the PartOf of the running job.
	PartOf string
	// Batch is set for a finishing job, which is listed once, before its parts. Later calls of the client change it.
	Batch *Batch
}

// NewClient returns a client that needs no broker, and a function that lists its jobs so far, also duplicates. Enqueues,
// batches, pushes, timers and commits succeed, and writes of keys are dropped. Any other call fails with [queen.ErrInvalid].
func NewClient(t testing.TB, middleware ...queen.Middleware) (*queen.Client, func() []Enqueued) {
	r := &recorder{}
	client, err := queen.New([]string{"http://recording.invalid"}, queen.Options{Transport: r, Middleware: middleware})
	if err != nil {
		t.Fatal(err)
	}
	return client, func() []Enqueued { r.Lock(); defer r.Unlock(); return slices.Clone(r.jobs) }
}

type recorder struct {
	sync.Mutex
	recording
}

func (r *recorder) RoundTrip(call *http.Request) (_ *http.Response, err error) {
	r.Lock()
	defer r.Unlock()
	response := httptest.NewRecorder()
	decode := func(body any) { err = errors.Join(json.NewDecoder(call.Body).Decode(body), call.Body.Close()) }
	var answer any = json.RawMessage(`{"raft":{"kinds":15,"clusterVersion":15}}`)
	var job write
	switch path := call.URL.Path; path {
	case "/health":
	case "/api/v1/push", "/api/v1/jobs/enqueue", "/api/v1/transaction":
		var body writesBody
		decode(&body)
		answer = r.addAll(body)
	case "/api/v1/jobs/batch":
		decode(&job)
		answer = r.addJob(job)
	case "/api/v1/jobs/batch/read", "/api/v1/jobs/batch/cancel":
		decode(&job)
		batch := r.batchOf(job.enqueued())
		if batch == nil {
			response.Code, answer = http.StatusNotFound, map[string]string{"error": "no such batch was recorded", "code": "batch_not_found"}
			break
		}
		if strings.HasSuffix(path, "/cancel") {
			batch.cancel()
		}
		answer = batch.report()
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
	OnFailure, PartOf                                     string
	Priority                                              queen.Priority
	Batch                                                 *batchWrite
	DelayMs, ExpiryMs                                     int64
	DeliverAt                                             time.Time
}

func (w write) enqueued() Enqueued {
	job := Enqueued{
		Kind: cmp.Or(w.Kind, w.Headers["kind"]), Queue: w.Queue, Key: w.Key, Partition: w.Partition,
		ID: cmp.Or(w.ID, w.Txn, w.Schedule, w.IdempotencyKey), Payload: w.Data, Unique: w.Unique, Debounce: w.Debounce,
		Cron: w.Cron, Delay: time.Duration(w.DelayMs) * time.Millisecond, At: w.DeliverAt,
		Priority: w.Priority, Expiry: time.Duration(w.ExpiryMs) * time.Millisecond, OnFailure: w.OnFailure, PartOf: w.PartOf,
	}
	if w.Kind == "" {
		job.Key = w.Partition[:max(strings.Index(w.Partition, "/"), 0)]
	} else if w.Key != "" && w.Partition != "" {
		job.Partition = w.Key + "/" + w.Partition
	}
	return job
}

type recording struct{ jobs []Enqueued }

// addAll records a request, and returns the response that everything was stored.
func (r *recording) addAll(body writesBody) any {
	results := r.add(body)
	switch {
	case body.Items != nil:
		return slices.Repeat([]map[string]string{{"status": "queued", "message_id": "recorded"}}, len(body.Items))
	case body.Jobs != nil:
		return map[string]any{"jobs": results}
	}
	return map[string]any{"success": true, "results": append(results, map[string]bool{"applied": true})}
}

// add returns the results of the jobs.
func (r *recording) add(body writesBody) (results []any) {
	for _, inner := range body.Operations {
		results = append(results, r.add(inner)...)
	}
	for _, it := range body.Jobs {
		results = append(results, r.addJob(it))
	}
	for _, it := range slices.Concat(body.Items, body.Timers) {
		if it.Op == "" || it.Op == "schedule" {
			r.jobs = append(r.jobs, it.enqueued())
		}
	}
	return results
}

func (r *recording) addJob(it write) any {
	job := it.enqueued()
	result := map[string]any{"type": "enqueue", "status": "stored", "transactionId": job.ID, "partition": job.Partition, "messageId": "recorded"}
	if it.Schedule != "" {
		result["timerKey"] = strings.TrimPrefix(cmp.Or(job.Partition, job.Key)+"/"+it.Schedule, "/")
	}
	if it.Batch == nil {
		r.jobs = append(r.jobs, job)
	} else if batch, isDuplicate := r.addToBatch(job, it.Batch); isDuplicate {
		result["status"], result["batch"] = "duplicate", batch.report()
	}
	return result
}
