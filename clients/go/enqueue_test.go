// Enqueues: their fields, their shared requests, and their results in a transaction.
package queen_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	queen "queen.invalid/queen.git/clients/go"
	"queen.invalid/queen.git/clients/go/queentest"
)

func codeOf(err error) string {
	if failure := new(queen.Error); errors.As(err, &failure) {
		return failure.Code
	}
	return fmt.Sprint(err)
}

// holding returns a tap that keeps back the requests with this text, until open is called.
func holding(t *testing.T, part string) (_ *tap, open func()) {
	gate, open := context.WithCancel(t.Context())
	return &tap{answer: func(request string) (int, string) {
		if strings.Contains(request, part) {
			<-gate.Done()
		}
		return 0, ""
	}}, open
}

func TestAnEnqueueSendsOnlyWhatItWasGiven(t *testing.T) {
	requests := &tap{}
	client, queue, ctx := connect(t, queen.Options{Transport: requests})
	kind := queen.Kind[string, any]{Name: "a", Queue: queue, Debounce: itself, Delay: time.Minute}
	job := enqueue(ctx, t, client, kind, "x", atOnce)
	expect(t, requests.count(`"kind":"a","idempotencyKey":"`+job.ID+`","debounce":"x","delayMs":60000,"payload":"x"}`), 1)
	kind.MaxWait = 5 * time.Second
	enqueue(ctx, t, client, kind, "y", queen.EnqueueOptions{ID: "own", When: queen.After(time.Hour)})
	expect(t, requests.count(`"transactionId":"own","idempotencyKey":"`), 1)
	expect(t, requests.count(`"debounce":"y","delayMs":3600000,"maxWaitMs":5000,`), 1)
}

func TestConcurrentEnqueuesShareTheCheckOfTheVersion(t *testing.T) {
	requests := &tap{}
	client, queue, ctx := connect(t, queen.Options{Transport: requests})
	kind, before := queen.Kind[string, any]{Name: "a", Queue: queue + "-new", Key: itself}, requests.count("/health")
	var callers sync.WaitGroup
	for range 20 {
		callers.Add(1)
		go func() { defer callers.Done(); ok(t, second(kind.Enqueue(ctx, client, "acme", atOnce))) }()
	}
	callers.Wait()
	expect(t, requests.count("/health")-before, 1)
}

func TestAFailedCheckOfTheVersionHasNoEffect(t *testing.T) {
	t.Parallel()
	options := queen.Options{Transport: refusing("/health", http.StatusInternalServerError), Deadline: 100 * time.Millisecond}
	client := first(queen.New([]string{url}, options))
	_, err := queen.Kind[string, any]{Name: "a", Queue: "q"}.Enqueue(t.Context(), client, "x", atOnce)
	if failure := new(queen.Error); !errors.As(err, &failure) || failure.MayHaveTakenEffect || !errors.Is(err, queen.ErrUnavailable) {
		t.Errorf("the error is %#v", err)
	}
}

func TestFlushAndCloseCoverSubmittedJobs(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	valid := queen.Kind[string, any]{Name: "a", Queue: queue, Partition: func(string) string { return "p" }}
	refused := valid
	refused.Unique = itself
	var expected []string
	for n := range 50 {
		expected = append(expected, fmt.Sprint(n))
		ok(t, second(valid.Submit(ctx, client, expected[n], atOnce)))
	}
	ok(t, second(refused.Submit(ctx, client, "x", atOnce)))
	expectError(t, client.Flush(ctx), queen.ErrInvalid)
	expect(t, storedIn(ctx, t, client, queue), expected)
	ok(t, second(refused.Submit(ctx, client, "x", atOnce)))
	expectError(t, client.Close(ctx), queen.ErrInvalid)
	expectError(t, second(valid.Enqueue(ctx, client, "x", atOnce)), queen.ErrClosed)
}

// The client does not know that the jobs have one partition until the broker says so.
func TestACapAdmitsTheUnorderedJobsThatFit(t *testing.T) {
	requests := &tap{answer: func(request string) (int, string) {
		count := strings.Count(request, `"payload"`)
		if count < 3 {
			return 0, ""
		}
		const refused = `{"status":"error","code":"backlog_full","error":"full","partition":"spread-7","room":2},`
		return http.StatusOK, `{"jobs":[` + strings.TrimSuffix(strings.Repeat(refused, count), ",") + "]}"
	}}
	client, queue, ctx := connect(t, queen.Options{Transport: requests})
	kind, release := queen.Kind[string, any]{Name: "a", Queue: queue}, queen.HoldEnqueues(client)
	var receipts []*queen.JobReceipt[any]
	for range 4 {
		receipts = append(receipts, first(kind.Submit(ctx, client, "x", atOnce)))
	}
	release()
	var codes []string
	for _, receipt := range receipts {
		codes = append(codes, codeOf(second(receipt.Wait(ctx))))
	}
	expect(t, codes, []string{"<nil>", "<nil>", "backlog_full", "backlog_full"})
}

func TestAWithdrawnJobIsNotStored(t *testing.T) {
	requests, open := holding(t, `"payload":"first"`)
	client, queue, ctx := connect(t, queen.Options{Transport: requests})
	kind := queen.Kind[string, any]{Name: "a", Queue: queue, Partition: func(string) string { return "p" }}
	ok(t, second(kind.Submit(ctx, client, "first", atOnce)))
	eventually(ctx, t, func() bool { return requests.count("/jobs/enqueue") == 1 })
	short, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
	defer cancel()
	expectError(t, second(kind.Enqueue(short, client, "withdrawn", atOnce)), context.DeadlineExceeded)
	open()
	enqueue(ctx, t, client, kind, "last", atOnce)
	expect(t, storedIn(ctx, t, client, queue), []string{"first", "last"})
}

func TestATransactionKeepsTheOrderOfItsJobsAndReportsThem(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	kind := queen.Kind[string, any]{Name: "a", Queue: queue, Partition: func(string) string { return "p" }}
	existing := enqueue(ctx, t, client, kind, "0", queen.EnqueueOptions{ID: "same"})
	tx := client.Begin()
	ok(t, kind.EnqueueTx(ctx, tx, "1", atOnce))
	ok(t, tx.Push(ctx, queen.Message{Queue: queue, Partition: "p", Data: "2"}))
	ok(t, kind.EnqueueTx(ctx, tx, "skipped", queen.EnqueueOptions{ID: "same"}))
	ok(t, kind.EnqueueTx(ctx, tx, "3", atOnce))
	ok(t, tx.Put(queen.Key{Namespace: "n", Name: queue}, 1, time.Minute))
	jobs := first(client.CommitWithJobs(ctx, tx))
	expect(t, storedIn(ctx, t, client, queue), []string{"0", "1", "2", "3"})
	existing.Duplicate = true
	expect(t, []any{len(jobs), jobs[0].Offset, jobs[1], jobs[2].Duplicate}, []any{3, uint64(1), existing.Pushed, false})
}

func TestTheLastDebouncedJobOfATransactionRemains(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	kind := queen.Kind[string, any]{Name: "a", Queue: queue, Group: "g", Debounce: func(string) string { return "d" }, Delay: time.Hour}
	tx := client.Begin()
	ok(t, kind.EnqueueTx(ctx, tx, "old", atOnce))
	ok(t, kind.EnqueueTx(ctx, tx, "new", atOnce))
	jobs := first(client.CommitWithJobs(ctx, tx))
	expect(t, first(kind.Job(client, jobs[1].ID, "").State(ctx, "")), "scheduled")
	expect(t, first(kind.Job(client, jobs[0].ID, "").State(ctx, "")) == "scheduled", false)
}

func TestMiddlewareSeesAndChangesAJob(t *testing.T) {
	var surrounded []string
	client, enqueued := queentest.NewClient(t, queen.Middleware{
		Prepare: func(_ context.Context, message *queen.Message) error {
			message.Queue, message.Data = "test-"+message.Queue, message.Headers["kind"]+" of "+message.Key
			return nil
		},
		Push: func(ctx context.Context, message queen.Message, next func(context.Context) error) error {
			surrounded = append(surrounded, message.ID)
			return next(ctx)
		},
	})
	kind := queen.Kind[string, any]{Name: "a", Queue: "q", Key: itself, Unique: strings.ToUpper}
	job := enqueue(t.Context(), t, client, kind, "acme", atOnce)
	ok(t, second(kind.Schedule(t.Context(), client, "daily", "0 3 * * *", "UTC", "acme")))
	expected := queentest.Enqueued{Kind: "a", Queue: "test-q", Key: "acme", ID: job.ID, Unique: "ACME", Payload: []byte(`"a of acme"`)}
	expect(t, enqueued()[0], expected)
	expected.ID, expected.Cron = "daily", "0 3 * * *"
	expect(t, enqueued()[1], expected)
	expect(t, surrounded, []string{job.ID})
}
