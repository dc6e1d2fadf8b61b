package queen_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

const ackParts = "/ack/parts"

// A member is a worker with one slot, whose jobs end when the test says so.
type member struct {
	*relay
	queue    string
	started  chan *queen.Job[int]
	finished chan error
	stop     func()
	ended    func() error
}

// join starts a worker on a new queue with the jobs 0 and 1 in one partition, and waits until job 0 runs.
func (r *relay) join(name string, options queen.WorkerOptions) *member {
	m := &member{relay: r, queue: r.queue + "." + name, started: make(chan *queen.Job[int], 9), finished: make(chan error, 9)}
	for n := range 2 {
		ok(r.t, second(r.Push(r.ctx, queen.Message{Queue: m.queue, ID: fmt.Sprint(name, n), Data: n})))
	}
	options.Lease = time.Hour
	worker := queen.NewWorker(r.Client, m.queue, "g", func(_ context.Context, job *queen.Job[int]) error {
		m.started <- job
		select {
		case err := <-m.finished:
			return err
		case <-r.t.Context().Done():
			return nil
		}
	}, options)
	working, stop := context.WithCancel(r.ctx)
	m.stop, m.ended = stop, start(func() error { return worker.Run(working) })
	m.expectJob(0)
	return m
}

// expectJob waits for the first attempt of a job.
func (m *member) expectJob(n int) {
	m.t.Helper()
	m.until("a job", func() bool { return len(m.started) > 0 })
	if job := <-m.started; job.Data != n || job.Attempt != 1 || job.Queue != m.queue {
		m.t.Errorf("attempt %d of job %d has started instead of job %d", job.Attempt, job.Data, n)
	}
}

// blockAcks holds the acks of two other workers. resume lets the first continue.
func (r *relay) blockAcks() (resume func()) {
	var gates []chan<- action
	for _, m := range []*member{r.join("first", queen.WorkerOptions{}), r.join("second", queen.WorkerOptions{})} {
		gate, isHeld := r.hold("/ack/pop/" + m.queue)
		gates = append(gates, gate)
		m.finished <- nil
		r.until("the ack of one worker", isHeld)
	}
	return func() { gates[0] <- exchange.pass }
}

// ackTogether completes the running jobs, so that their acks are the parts of one request.
func (r *relay) ackTogether(members ...*member) {
	queen.HoldAcks(r.Client)
	resume := r.blockAcks()
	for index, m := range members {
		m.finished <- nil
		r.until("a waiting ack", func() bool { return queen.WaitingWorkers(r.Client) > index })
	}
	resume()
}

type sentPart struct {
	Queue, Query, PopKey string
	SpareLeases          bool
}

func (e exchange) parts() []sentPart {
	var body struct{ Parts []sentPart }
	json.Unmarshal(e.body, &body)
	return body.Parts
}

func (r *relay) hasReleased(part sentPart) bool {
	return slices.ContainsFunc(r.seen("/pops/release"), func(it exchange) bool {
		return strings.Contains(string(it.body), part.PopKey) && strings.Contains(string(it.body), part.Queue)
	})
}

func TestTheAcksOfSeveralWorkersShareARequest(t *testing.T) {
	r := newRelay(t, queen.Options{})
	a, b := r.join("a", queen.WorkerOptions{}), r.join("b", queen.WorkerOptions{NoSpareLeases: true})
	stopping := r.join("c", queen.WorkerOptions{})
	stopping.stop()
	r.ackTogether(a, b, stopping)
	a.expectJob(1)
	b.expectJob(1)
	ok(t, stopping.ended())
	seen := r.seen(ackParts)
	if len(seen) != 1 || len(r.seen("/ack/")) != 3 || seen[0].Header.Get("X-Queen-Unordered") != "true" {
		t.Fatalf("%d of %d requests are shared, or the header is missing", len(seen), len(r.seen("/ack/")))
	}
	if seen[0].Header.Get("Queen-Separate-Jobs") != "true" {
		t.Error("the pops do not separate jobs")
	}
	parts := seen[0].parts()
	if parts[0].PopKey == parts[1].PopKey || !parts[0].SpareLeases || parts[1].SpareLeases || parts[2] != (sentPart{Queue: stopping.queue}) {
		t.Errorf("the parts are %+v", parts)
	}
	if r.hasLogged("queen:") {
		t.Errorf("the log is:\n%s", &r.log)
	}
}

func TestASharedRequestWithABatchSeparatesNoJobs(t *testing.T) {
	r := newRelay(t, queen.Options{})
	a, b := r.join("a", queen.WorkerOptions{}), r.join("b", queen.WorkerOptions{Prefetch: 2})
	// Only the ack of a batch's last job pops.
	b.finished <- nil
	b.expectJob(1)
	ok(t, second(r.Push(r.ctx, queen.Message{Queue: b.queue, Data: 2})))
	r.ackTogether(a, b)
	a.expectJob(1)
	b.expectJob(2)
	if seen := r.seen(ackParts); len(seen) != 1 || seen[0].Header.Get("Queen-Separate-Jobs") != "" {
		t.Errorf("the shared requests are %+v", seen)
	}
}

func TestALostResponseReleasesThePopOfEachPart(t *testing.T) {
	r := newRelay(t, queen.Options{})
	a, b := r.join("a", queen.WorkerOptions{}), r.join("b", queen.WorkerOptions{})
	r.next(ackParts, exchange.lose)
	r.ackTogether(a, b)
	a.expectJob(1)
	b.expectJob(1)
	for _, part := range r.seen(ackParts)[0].parts() {
		r.until("the release of a key", func() bool { return r.hasReleased(part) })
	}
}

func TestAFailedPartAffectsOnlyItsWorker(t *testing.T) {
	r := newRelay(t, queen.Options{})
	refused, unlucky, good := r.join("refused", queen.WorkerOptions{}), r.join("b", queen.WorkerOptions{}), r.join("c", queen.WorkerOptions{})
	r.next(ackParts, func(e exchange) (*http.Response, error) {
		var body struct {
			Parts []json.RawMessage `json:"parts"`
		}
		ok(t, json.Unmarshal(e.body, &body))
		response, err := e.passWith(fmt.Appendf(nil, `{"parts":[%s,%s]}`, body.Parts[1], body.Parts[2]))
		if err != nil {
			return nil, err
		}
		defer response.Body.Close()
		var elements []json.RawMessage
		ok(t, json.NewDecoder(response.Body).Decode(&elements))
		return respond(200, `[{"status":403,"body":{"error":"no grant"}},{"status":503,"body":{"error":"no leader"}},`+string(elements[1])+"]")
	})
	// The refused worker tries its own route, before or after the repetition of the other.
	var refuse action
	refuse = func(e exchange) (*http.Response, error) {
		if r.next("/ack/batch", refuse); strings.Contains(string(e.body), `"refused`) {
			return respond(403, `{"error":"no grant"}`)
		}
		return e.pass()
	}
	r.next("/ack/batch", refuse)
	r.ackTogether(refused, unlucky, good)
	unlucky.expectJob(1)
	good.expectJob(1)
	if err := refused.ended(); !errors.Is(err, queen.ErrForbidden) {
		t.Errorf("the refused worker has ended with %v", err)
	}
	if parts := r.seen(ackParts)[0].parts(); r.hasReleased(parts[0]) || r.hasReleased(parts[2]) {
		t.Error("a key was released although its outcome was known")
	}
}

func TestWorkersUseTheirOwnRoutesAfterARefusal(t *testing.T) {
	for name, refusal := range map[string]struct {
		status int
		body   string
	}{"broker": {404, `{"error":"no route"}`}, "grant": {403, `{"error":"no"}`}, "proxy": {404, "<h1>Not Found</h1>"}} {
		t.Run(name, func(t *testing.T) {
			r, began := newRelay(t, queen.Options{}), time.Now()
			a, b := r.join("a", queen.WorkerOptions{}), r.join("b", queen.WorkerOptions{})
			r.next(ackParts, func(exchange) (*http.Response, error) { return respond(refusal.status, refusal.body) })
			r.ackTogether(a, b)
			a.expectJob(1)
			b.expectJob(1)
			if pause := queen.AcksPausedFor(r.Client, began); pause < time.Minute || len(r.seen(ackParts)) != 1 {
				t.Errorf("the pause is %v, after %d requests", pause, len(r.seen(ackParts)))
			}
			if name != "proxy" && (len(r.seen("/ack/pop/"+a.queue)) != 1 || r.hasLogged("queen:")) {
				t.Errorf("the ack has not popped, or the log is not empty:\n%s", &r.log)
			}
		})
	}
}

func TestHangingAcksDoNotHoldUpAnotherWorker(t *testing.T) {
	r := newRelay(t, queen.Options{})
	m := r.join("a", queen.WorkerOptions{})
	r.blockAcks()
	m.finished <- nil
	m.expectJob(1)
}

func TestAWorkerThatGivesUpLeavesASharedRequestRunning(t *testing.T) {
	r := newRelay(t, queen.Options{})
	leaving, staying := r.join("a", queen.WorkerOptions{StopTimeout: time.Millisecond}), r.join("b", queen.WorkerOptions{})
	gate, isHeld := r.hold(ackParts)
	r.ackTogether(leaving, staying)
	r.until("the shared request", isHeld)
	leaving.stop()
	ok(t, leaving.ended())
	gate <- exchange.pass
	staying.expectJob(1)
	if len(r.seen("/ack/")) != 3 || len(leaving.started) > 0 {
		t.Errorf("there were %d requests, and %d jobs after the stop", len(r.seen("/ack/")), len(leaving.started))
	}
}
