// Batches, failure jobs, expiry, priority and the time limits of kinds.
package queen_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	queen "queen.invalid/queen.git/clients/go"
	"queen.invalid/queen.git/clients/go/queentest"
)

type textKind = queen.Kind[string, string]

func batchKinds(queue string) (part textKind, done queen.Kind[string, queen.BatchCounts]) {
	part = textKind{Name: "part", Queue: queue, Group: "g", ID: itself}
	done = queen.Kind[string, queen.BatchCounts]{Name: "done", Queue: queue, Group: "g", ID: itself, ResultTTL: time.Hour}
	return part, done
}

func adding(ctx context.Context, kind textKind, parts ...string) func(*queen.Batch) error {
	return func(batch *queen.Batch) (err error) {
		for _, it := range parts {
			err = errors.Join(err, kind.EnqueuePart(ctx, batch, it, queen.PartOptions{}))
		}
		return err
	}
}

func countsOf(_ context.Context, job *queen.Job[string]) (queen.BatchCounts, error) {
	return *job.Batch, nil
}

func TestInvalidKindsAreRefused(t *testing.T) {
	client, enqueued := queentest.NewClient(t)
	failed := textKind{Name: "failed", Queue: "q", Group: "g"}
	for text, kind := range map[string]textKind{
		"which OnFailure":      {Queue: "q", OnFailure: failed},
		"and Expiry need":      {Queue: "q", Expiry: time.Second},
		`the queue "other"`:    {Queue: "other", Group: "g", OnFailure: failed},
		`the group "other"`:    {Queue: "q", Group: "other", OnFailure: failed},
		"can have no priority": {Queue: "q", Priority: queen.PriorityHigh, Partition: itself},
		"the unknown priority": {Queue: "q", Priority: "urgent"},
		"negative duration":    {Queue: "q", TimeLimit: -1},
	} {
		kind.Name = "k"
		if _, err := kind.Enqueue(t.Context(), client, "a", queen.EnqueueOptions{}); !errors.Is(err, queen.ErrInvalid) || !strings.Contains(err.Error(), text) {
			t.Errorf("the error %v lacks %q", err, text)
		}
	}
	expect(t, len(enqueued()), 0)
}

func TestAnIgnoredErrorOfAPartPreventsTheSeal(t *testing.T) {
	ctx := t.Context()
	part, done := batchKinds("q")
	for text, kind := range map[string]textKind{
		"need IDs":                {Name: "k", Queue: "q", Group: "g"},
		"names no consumer group": {Name: "k", Queue: "q", ID: itself},
		"is unique or debounced":  {Name: "k", Queue: "q", Group: "g", ID: itself, Unique: itself},
	} {
		client, enqueued := queentest.NewClient(t)
		var kept *queen.Batch
		_, err := done.Batch(ctx, client, "b", queen.BatchOptions{}, func(batch *queen.Batch) error {
			kept = batch
			expectError(t, adding(ctx, kind, "a")(batch), queen.ErrInvalid)
			return nil
		})
		if err == nil || !strings.Contains(err.Error(), text) || enqueued()[0].Batch.Sealed {
			t.Errorf("the batch is sealed, or the error %v lacks %q", err, text)
		}
		expectError(t, adding(ctx, part, "late")(kept), queen.ErrInvalid)
	}
}

func TestARecordedBatch(t *testing.T) {
	ctx := t.Context()
	client, enqueued := queentest.NewClient(t)
	_, done := batchKinds("q")
	batch := first(done.Batch(ctx, client, "b", queen.BatchOptions{Deadline: time.Hour}, func(batch *queen.Batch) error {
		return resize.EnqueuePart(ctx, batch, "a", queen.PartOptions{ID: "a"})
	}))
	recorded := enqueued()[0].Batch
	expect(t, recorded.Deadline, time.Hour)
	expect(t, recorded.Parts, []queentest.Enqueued{{
		Kind: "photo.resize", Queue: "photos", ID: "a", Payload: []byte(`"a"`),
		PartOf: "b", Priority: queen.PriorityLow, Expiry: time.Hour, OnFailure: "photo.failed",
	}})
	expect(t, first(batch.Counts(ctx)), queen.BatchCounts{Total: 1, Pending: 1, State: "sealed"})
	expect(t, first(batch.Cancel(ctx)), queen.BatchCounts{Total: 1, Cancelled: 1, State: "finished", Reason: "cancelled"})
	expect(t, first(done.Batch(ctx, client, "b", queen.BatchOptions{}, nil)).Duplicate, true)
	expectError(t, second(done.BatchOf(client, "other", "").Counts(ctx)), queen.ErrNotFound)
}

func TestTheBatchesOfAHandlerWithoutABroker(t *testing.T) {
	ctx := t.Context()
	part, done := batchKinds("q")
	job := queentest.NewJob[int](t, queen.Message{Queue: "q", Data: 1})
	job.PartOf = "own"
	ok(t, done.BatchTx(ctx, job.Tx, "new", queen.BatchOptions{}, func(batch *queen.Batch) error {
		return errors.Join(adding(ctx, part, "a")(batch), part.AddPart(ctx, job.Delivery, "b", queen.PartOptions{}), adding(ctx, part, "c")(batch))
	}))
	expectError(t, done.BatchTx(ctx, job.Tx, "open", queen.BatchOptions{}, func(*queen.Batch) error { return errLost }), errLost)
	var jobs []string
	for _, it := range queentest.WritesOf(t, job).Enqueued {
		jobs = append(jobs, fmt.Sprint(it.ID, "/", it.PartOf, "/", it.Batch != nil && it.Batch.Sealed))
	}
	expect(t, jobs, []string{"new//true", "a/new/false", "c/new/false", "b/own/false", "open//false"})
	job.PartOf = ""
	expectError(t, part.AddPart(ctx, job.Delivery, "d", queen.PartOptions{}), queen.ErrInvalid)
}

func TestConcurrentPartsFillRequestsAndALostSealIsNoDuplicate(t *testing.T) {
	r := newRelay(t, queen.Options{})
	part, done := batchKinds(r.queue)
	batch, err := done.Batch(r.ctx, r.Client, "b", queen.BatchOptions{}, func(batch *queen.Batch) error {
		var producers sync.WaitGroup
		for n := range 1001 {
			producers.Add(1)
			go func() { defer producers.Done(); ok(t, adding(r.ctx, part, fmt.Sprint(n))(batch)) }()
		}
		producers.Wait()
		ok(t, batch.Flush(r.ctx))
		for _, id := range []string{"a", "b", "c"} {
			ok(t, part.EnqueuePart(r.ctx, batch, strings.Repeat("x", 400_000), queen.PartOptions{ID: id}))
		}
		r.next("/jobs/batch", exchange.lose)
		return nil
	})
	if err != nil || batch.Duplicate {
		t.Fatalf("the batch is %v, and the error %v", batch, err)
	}
	var sizes []int
	for _, it := range r.seen("/jobs/batch") {
		sizes = append(sizes, strings.Count(string(it.body), `"kind":"part"`))
	}
	expect(t, sizes, []int{0, 500, 500, 1, 2, 1, 1})
	expect(t, first(batch.Counts(r.ctx)).Total, 1004)
}

func TestABatchThatEndsBeforeItsSeal(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	part, done := batchKinds(queue)
	batch, err := done.Batch(ctx, client, "sealed", queen.BatchOptions{}, func(*queen.Batch) error {
		return second(done.Batch(ctx, client, "sealed", queen.BatchOptions{}, adding(ctx, part, "a")))
	})
	expect(t, first(batch, err).Duplicate, true)
	_, err = done.Batch(ctx, client, "cancelled", queen.BatchOptions{}, func(*queen.Batch) error {
		return second(done.BatchOf(client, "cancelled", "").Cancel(ctx))
	})
	expect(t, codeOf(err), "batch_ended")
	_, err = done.Batch(ctx, client, "removed", queen.BatchOptions{}, func(*queen.Batch) error {
		return client.Do(ctx, http.MethodDelete, "/api/v1/resources/queues/"+queue, nil, nil)
	})
	expect(t, codeOf(err), "batch_ended")
}

func TestTheDeadLettersOfABatchInTwoQueues(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	part, done := batchKinds(queue)
	other := textKind{Name: "other", Queue: queue + "-other", Group: "g", ID: itself}
	outside := enqueue(ctx, t, client, part, "outside", queen.EnqueueOptions{})
	tx := client.Begin()
	ok(t, done.BatchTx(ctx, tx, "b", queen.BatchOptions{}, func(batch *queen.Batch) error {
		return errors.Join(adding(ctx, part, "a")(batch), adding(ctx, other, "c")(batch))
	}))
	expect(t, len(first(client.CommitWithJobs(ctx, tx))), 1)
	fail := func(context.Context, *queen.Job[string]) (string, error) { return "", queen.DeadLetter(errLost) }
	runKinds(ctx, t, client, queen.KindWorkerOptions{}, part.Handle(fail), other.Handle(fail), done.Handle(countsOf))
	batch := done.BatchOf(client, "b", "")
	expect(t, first(batch.Job.Result(ctx, "")), queen.BatchCounts{Total: 2, Failed: 2, State: "finished", Reason: "done"})
	awaitState(ctx, t, outside, "failed")
	var ids []string
	for letter, err := range batch.DeadLetters(ctx) {
		ids = append(ids, first(letter, err).ID)
	}
	slices.Sort(ids)
	expect(t, ids, []string{"a", "c"})
	expect(t, first(client.FindJob(ctx, queen.JobQuery{Queue: queue, ID: "a"}))[0].Batch.Failed, 2)
	expect(t, first(batch.Replay(ctx)), 2)
}

func TestTheTimeLimitOfAKindReplacesThatOfTheWorker(t *testing.T) {
	r := newRelay(t, queen.Options{})
	limits := make(chan time.Duration)
	handle := func(ctx context.Context, _ *queen.Job[string]) (string, error) {
		deadline, _ := ctx.Deadline()
		limits <- time.Until(deadline).Round(time.Hour)
		return "", queen.DeadLetter(errLost)
	}
	var kinds []textKind
	var handlers []queen.KindHandler
	for name, limit := range map[string]time.Duration{"shorter": time.Hour, "usual": 0, "longer": 3 * time.Hour} {
		kind := textKind{Name: name, Queue: r.queue, Group: "g", TimeLimit: limit}
		kinds, handlers = append(kinds, kind), append(handlers, kind.Handle(handle))
	}
	runKinds(r.ctx, t, r.Client, queen.KindWorkerOptions{WorkerOptions: queen.WorkerOptions{TimeLimit: 2 * time.Hour}}, handlers...)
	for _, kind := range kinds {
		enqueue(r.ctx, t, r.Client, kind, "a", queen.EnqueueOptions{})
		expect(t, <-limits, map[string]time.Duration{"shorter": 1, "usual": 2, "longer": 3}[kind.Name]*time.Hour)
		r.until("the log line", func() bool { return r.hasLogged("kind=" + kind.Name) })
	}
}
