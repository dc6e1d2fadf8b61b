package queentest

import (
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

// Enqueued is a job or a plain message. Key is the part of Partition before its first slash.
type Enqueued struct {
	Kind, Queue, Key, Partition, ID, Cron string
	Delay                                 time.Duration
	At                                    time.Time
	Payload                               json.RawMessage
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
	var answer any = json.RawMessage(`{"raft":{"kinds":14,"clusterVersion":14},"separator":"/","success":true,"results":[{"applied":true}]}`)
	switch call.URL.Path {
	case "/health", "/api/v1/jobs/prepare":
	case "/api/v1/push", "/api/v1/transaction":
		var body writesBody
		err = errors.Join(json.NewDecoder(call.Body).Decode(&body), call.Body.Close())
		if r.enqueued = append(r.enqueued, body.enqueued()...); body.Items != nil {
			answer = slices.Repeat([]map[string]string{{"status": "queued", "message_id": "recorded"}}, len(body.Items))
		}
	default:
		response.Code, answer = http.StatusBadRequest, map[string]string{"error": "a recording client only stores jobs: use StartBroker"}
	}
	err = errors.Join(err, json.NewEncoder(response.Body).Encode(answer))
	return response.Result(), err
}

// writesBody is the body of a push or a transaction.
type writesBody struct {
	Operations    []writesBody
	Items, Timers []struct {
		Push
		Op, Txn, Cron string
		DelayMs       int64
		DeliverAt     time.Time
	}
}

func (b writesBody) enqueued() (jobs []Enqueued) {
	for _, inner := range b.Operations {
		jobs = append(jobs, inner.enqueued()...)
	}
	for _, it := range slices.Concat(b.Items, b.Timers) {
		if key := it.Partition[:max(strings.Index(it.Partition, "/"), 0)]; it.Op == "" || it.Op == "schedule" {
			jobs = append(jobs, Enqueued{it.Headers["kind"], it.Queue, key, it.Partition, it.ID + it.Txn, it.Cron, time.Duration(it.DelayMs) * time.Millisecond, it.DeliverAt, it.Data})
		}
	}
	return jobs
}
