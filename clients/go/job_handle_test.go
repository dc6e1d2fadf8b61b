// Handles of jobs: their groups, their results, and the reads that their waits share.
package queen_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

var inAnHour = queen.EnqueueOptions{When: queen.After(time.Hour)}

func TestAKindNamesItsGroup(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	mail := queen.Kind[string, string]{Name: "a", Queue: queue, Group: "senders", ResultTTL: time.Minute}
	bill, other, none := mail, mail, mail
	bill.Queue, bill.Group = queue+"-new", "billing"
	other.Name, other.Group = "b", "others"
	none.Name, none.Group = "c", ""
	run := func(handlers ...queen.KindHandler) error {
		return queen.NewKindWorker(client, "", handlers, queen.KindWorkerOptions{}).Run(ctx)
	}
	for text, err := range map[string]error{
		`the groups "senders" and "others"`: run(mail.Handle(echo), other.Handle(echo)),
		`"c" names no consumer group`:       run(none.Handle(echo), mail.Handle(echo)),
		"set its Group":                     second(none.Job(client, "id", "").State(ctx, "")),
		"pass one to the call":              second(none.Job(client, "id", "").Result(ctx, "")),
	} {
		if expectError(t, err, queen.ErrInvalid); !strings.Contains(fmt.Sprint(err), text) {
			t.Errorf("the error %v lacks %s", err, text)
		}
	}
	go run(mail.Handle(echo), bill.Handle(echo))
	job := enqueue(ctx, t, client, bill, "x", atOnce)
	expect(t, first(job.Result(ctx, "")), "x")
	expect(t, []string{first(job.State(ctx, "billing")), first(job.State(ctx, "senders"))}, []string{"completed", "unknown"})
	expect(t, first(enqueue(ctx, t, client, mail, "y", atOnce).Result(ctx, "")), "y")

	// The argument wins over the groups of the kinds.
	mail.Queue, other.Queue = queue+"-both", queue+"-both"
	runKinds(ctx, t, client, queen.KindWorkerOptions{}, mail.Handle(echo), other.Handle(echo))
	expect(t, first(enqueue(ctx, t, client, other, "z", atOnce).Result(ctx, "g")), "z")
}

func TestAHandleHasTheProgressAndTheEndOfAUniqueJob(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	kind := queen.Kind[string, any]{Name: "a", Queue: queue, Group: "g", Unique: func(string) string { return "u" }}
	replaced, job := enqueue(ctx, t, client, kind, "old", atOnce), enqueue(ctx, t, client, kind, "new", atOnce)
	var progress string
	expect(t, first(job.Progress(ctx, "", &progress)), false)
	running, finish := context.WithCancel(ctx)
	defer finish()
	runKinds(ctx, t, client, queen.KindWorkerOptions{}, kind.Handle(func(_ context.Context, job *queen.Job[string]) (any, error) {
		err := job.Progress(job.Data)
		<-running.Done()
		return nil, err
	}))
	eventually(ctx, t, func() bool { return first(job.Progress(ctx, "", &progress)) })
	finish()
	expect(t, []string{progress, first(replaced.State(ctx, ""))}, []string{"new", "replaced"})
	for code, job := range map[string]*queen.JobHandle[any]{"replaced": replaced, "expired": job} {
		_, err := job.Result(ctx, "")
		expectError(t, err, queen.ErrJobFailed)
		expect(t, codeOf(err), code)
	}
}

func TestManyWaitsShareFewReads(t *testing.T) {
	const count = 1300
	var reads atomic.Int64
	counting := func(r *http.Request) (*http.Response, error) {
		if r.URL.Path == "/api/v1/jobs/read" {
			if reads.Add(1) > 5 {
				t.Error("more than 5 reads are in flight")
			}
			defer reads.Add(-1)
		}
		return http.DefaultTransport.RoundTrip(r)
	}
	client, queue, ctx := connect(t, queen.Options{Transport: roundTrip(counting)})
	kind := queen.Kind[string, string]{Name: "a", Queue: queue, Group: "g", ResultTTL: time.Minute}
	var receipts []*queen.JobReceipt[string]
	for range count {
		receipts = append(receipts, first(kind.Submit(ctx, client, "late", inAnHour)))
	}
	ends := make(chan error, count)
	for _, receipt := range receipts {
		job := first(receipt.Wait(ctx))
		go func() { ends <- second(job.Result(ctx, "")) }()
	}
	// Neither a new wait nor an old one is stuck behind the others.
	runKinds(ctx, t, client, queen.KindWorkerOptions{}, kind.Handle(echo))
	expect(t, first(enqueue(ctx, t, client, kind, "now", atOnce).Result(ctx, "")), "now")
	for index := 0; index < count; index += 250 {
		ok(t, second(first(receipts[index].Wait(ctx)).Cancel(ctx)))
		expect(t, codeOf(<-ends), "cancelled")
	}
	ok(t, client.Close(ctx))
	expectError(t, <-ends, queen.ErrClosed)
}

func TestARefusedReadFailsOnlyItsOwnWait(t *testing.T) {
	opened, open := context.WithCancel(t.Context())
	defer open()
	requests := &tap{answer: func(request string) (int, string) {
		if strings.Contains(request, "/jobs/read") {
			<-opened.Done()
		}
		if strings.Contains(request, `"consumerGroup":"bad"`) {
			return http.StatusBadRequest, `{"error":"refused"}`
		}
		return 0, ""
	}}
	client, queue, ctx := connect(t, queen.Options{Transport: requests})
	kind := queen.Kind[string, any]{Name: "a", Queue: queue, Group: "g"}
	job := enqueue(ctx, t, client, kind, "x", inAnHour)
	ok(t, second(job.Cancel(ctx)))
	var callers sync.WaitGroup
	wait := func(job *queen.JobHandle[any], group string, expected error) {
		callers.Add(1)
		go func() { defer callers.Done(); expectError(t, second(job.Result(ctx, group)), expected) }()
	}
	for range 7 {
		wait(job, "", queen.ErrJobFailed)
	}
	eventually(ctx, t, func() bool { return queen.QueuedJobWaits(client) == 2 })
	wait(job, "bad", queen.ErrInvalid)
	wait(kind.Job(client, "none", ""), "", queen.ErrNotFound)
	eventually(ctx, t, func() bool { return queen.QueuedJobWaits(client) == 4 })
	open()
	callers.Wait()
}

func TestAWaitOutlastsAnOutage(t *testing.T) {
	var failures atomic.Int64
	requests := &tap{answer: func(request string) (int, string) {
		if strings.Contains(request, "/jobs/read") && failures.Add(1) <= 3 {
			return http.StatusBadGateway, "down"
		}
		return 0, ""
	}}
	client, queue, ctx := connect(t, queen.Options{Transport: requests})
	kind := queen.Kind[string, string]{Name: "a", Queue: queue, Group: "g", ResultTTL: time.Minute}
	runKinds(ctx, t, client, queen.KindWorkerOptions{}, kind.Handle(echo))
	expect(t, first(enqueue(ctx, t, client, kind, "x", atOnce).Result(ctx, "")), "x")
}

func TestAFreshRepairStartsWithoutTheCheckpoint(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	kind := queen.Kind[string, any]{Name: "a", Queue: queue, Group: "g"}
	runKinds(ctx, t, client, queen.KindWorkerOptions{}, kind.Handle(func(ctx context.Context, job *queen.Job[string]) (any, error) {
		var runs int
		first(job.LastCheckpoint(ctx, &runs))
		ok(t, job.Checkpoint(ctx, runs+1))
		return nil, fmt.Errorf("run %d", runs+1)
	}))
	job := enqueue(ctx, t, client, kind, "x", atOnce)
	failure := func() string { return fmt.Sprint(second(job.Result(ctx, ""))) }
	expect(t, failure(), "queen: run 1")
	ok(t, client.Repair(ctx, first(client.DeadLetters(ctx, queue, 0))[0].LetterID, "y"))
	expect(t, failure(), "queen: run 2")
	ok(t, client.RepairFresh(ctx, first(client.DeadLetters(ctx, queue, 0))[0].LetterID, "z"))
	expect(t, failure(), "queen: run 1")
}
