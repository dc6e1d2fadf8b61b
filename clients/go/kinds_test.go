// Kinds of job: enqueues, workers for several kinds, jobs by their ID, and the steps of long jobs.
package queen_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	queen "queen.invalid/queen.git/clients/go"
	"queen.invalid/queen.git/clients/go/otelqueen"
	"queen.invalid/queen.git/clients/go/queentest"
)

// A tap notes each request as its path and body. If answer returns a status, that is the response.
type tap struct {
	answer   func(request string) (int, string)
	mu       sync.Mutex
	requests []string
}

func (w *tap) RoundTrip(call *http.Request) (*http.Response, error) {
	request := call.URL.Path
	if call.GetBody != nil {
		body, err := call.GetBody()
		if err != nil {
			return nil, err
		}
		text, err := io.ReadAll(body)
		if err != nil {
			return nil, err
		}
		request += " " + string(text)
	}
	w.mu.Lock()
	w.requests = append(w.requests, request)
	w.mu.Unlock()
	if w.answer != nil {
		if status, body := w.answer(request); status != 0 {
			return &http.Response{StatusCode: status, Body: io.NopCloser(strings.NewReader(body))}, nil
		}
	}
	return http.DefaultTransport.RoundTrip(call)
}

func (w *tap) count(part string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(slices.DeleteFunc(slices.Clone(w.requests), func(it string) bool { return !strings.Contains(it, part) }))
}

func refusing(part string, status int) *tap {
	return &tap{answer: func(request string) (int, string) {
		if !strings.Contains(request, part) {
			return 0, ""
		}
		return status, `{"error":"refused"}`
	}}
}

func eventually(ctx context.Context, t *testing.T, condition func() bool) {
	t.Helper()
	for !condition() && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	ok(t, ctx.Err())
}

func expect[T any](t *testing.T, actual, expected T) {
	t.Helper()
	if !reflect.DeepEqual(actual, expected) {
		t.Errorf("got %v instead of %v", actual, expected)
	}
}

func expectError(t *testing.T, err, kind error) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Errorf("got the error %v instead of %v", err, kind)
	}
}

func enqueue[P, R any](ctx context.Context, t *testing.T, client *queen.Client, kind queen.Kind[P, R], payload P, options queen.EnqueueOptions) *queen.JobHandle[R] {
	t.Helper()
	job, err := kind.Enqueue(ctx, client, payload, options)
	if err != nil {
		t.Fatal(err)
	}
	return job
}

func awaitState[R any](ctx context.Context, t *testing.T, job *queen.JobHandle[R], expected string) {
	t.Helper()
	eventually(ctx, t, func() bool {
		state, err := job.State(ctx, "g")
		ok(t, err)
		return state == expected || err != nil
	})
}

func runKinds(ctx context.Context, t *testing.T, client *queen.Client, options queen.KindWorkerOptions, handlers ...queen.KindHandler) {
	go func() {
		if err := queen.NewKindWorker(client, "g", handlers, options).Run(ctx); !errors.Is(err, queen.ErrClosed) {
			ok(t, err)
		}
	}()
}

func storedIn(ctx context.Context, t *testing.T, client *queen.Client, queue string) (payloads []string) {
	var popped struct{ Messages []struct{ Data string } }
	path := fmt.Sprintf("/api/v1/pop/queue/%s?consumerGroup=%d&subscriptionMode=all&batch=1000&perPartition=1000&partitions=64", queue, time.Now().UnixNano())
	ok(t, client.Do(ctx, "GET", path, nil, &popped))
	for _, message := range popped.Messages {
		payloads = append(payloads, message.Data)
	}
	return payloads
}

func itself(text string) string { return text }

func echo(_ context.Context, job *queen.Job[string]) (string, error) { return job.Data, nil }

var atOnce queen.EnqueueOptions

func TestAKeyNeedsASeparator(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	kind := queen.Kind[string, any]{Name: "a", Queue: queue, Key: itself, Partition: func(string) string { return "p" }}
	// A slash as the separator would change what this limit covers, so the queue gets none.
	ok(t, second(client.Push(ctx, queen.Message{Queue: queue, Partition: "eu/p", Data: "x"})))
	ok(t, client.Do(ctx, "PUT", "/api/v1/limits/"+queue, json.RawMessage(`{"perKey":{"maxInFlight":8}}`), nil))
	expectError(t, second(kind.Enqueue(ctx, client, "acme", atOnce)), queen.ErrInvalid)
	ok(t, client.ConfigureKeys(ctx, queue, queen.KeySettings{Separator: queen.LimitTo(":")}))
	expect(t, enqueue(ctx, t, client, kind, "a/b", atOnce).Partition, "a/b:p")
	for _, key := range []string{"a:b", "", "\xff"} {
		expectError(t, second(kind.Enqueue(ctx, client, key, atOnce)), queen.ErrInvalid)
	}
}

func TestAnInvalidPayloadIsRefusedAndFailsInAWorker(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	reason := errors.New("no good")
	lax := queen.Kind[string, string]{Name: "a", Queue: queue, ResultTTL: time.Minute}
	strict := lax
	strict.Validate = func(string) error { return reason }
	expectError(t, second(strict.Enqueue(ctx, client, "x", atOnce)), reason)
	tx := client.Begin()
	expectError(t, strict.EnqueueTx(ctx, tx, "x", atOnce), reason)
	expectError(t, client.Commit(ctx, tx), reason)
	runKinds(ctx, t, client, queen.KindWorkerOptions{}, strict.Handle(echo))
	job := enqueue(ctx, t, client, lax, "x", atOnce)
	expectError(t, second(job.Result(ctx, "g")), queen.ErrJobFailed)
	awaitState(ctx, t, job, "failed")
	expect(t, first(client.DeleteDeadLetters(ctx, queen.DeadLetterFilter{Queue: queue, Where: "data = 'y'"})), 0)
	expect(t, first(client.DeleteDeadLetters(ctx, queen.DeadLetterFilter{Queue: queue, Error: "no good"})), 1)
}

func first[T any](value T, err error) T {
	check(err)
	return value
}

func TestAWorkerRoutesSkipsAndReturnsKinds(t *testing.T) {
	requests := &tap{}
	client, queue, ctx := connect(t, queen.Options{Transport: requests})
	known := queen.Kind[string, any]{Name: "a", Queue: queue}
	next := queen.Kind[string, string]{Name: "b", Queue: queue + "-next", ResultTTL: time.Minute}
	forward := func(ctx context.Context, job *queen.Job[string]) (any, error) {
		return nil, next.EnqueueTx(ctx, job.Tx, job.Data, queen.EnqueueOptions{ID: "next"})
	}
	options := queen.KindWorkerOptions{Skip: []string{"old"}, WorkerOptions: queen.WorkerOptions{Concurrency: 4, ResultTTL: time.Minute}}
	options.WithoutKind = func(_ context.Context, job *queen.Job[json.RawMessage]) error { return job.SetResult(job.Data) }
	job := enqueue(ctx, t, client, known, "x", atOnce)
	runKinds(ctx, t, client, options, known.Handle(forward), next.Handle(echo))
	awaitState(ctx, t, job, "completed")
	expect(t, requests.count("g/"+job.MessageID), 0)
	expect(t, first(next.Job(client, "next", "").Result(ctx, "g")), "x")
	expect(t, first(queen.Result[int](ctx, client, push(ctx, t, client, queue, 7), "g")), 7)
	awaitState(ctx, t, enqueue(ctx, t, client, queen.Kind[string, any]{Name: "old", Queue: queue}, "x", atOnce), "completed")
	awaitState(ctx, t, enqueue(ctx, t, client, queen.Kind[string, any]{Name: "new", Queue: queue}, "x", atOnce), "retrying")
	expect(t, requests.count(`"status":"retry","delayMs":5000,"unknownKind":"new"`) > 0, true)
}

func TestAKindWorkerRefusesWhatItCannotObey(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{Transport: refusing("-forbidden", http.StatusForbidden)})
	handler := queen.Kind[string, string]{Name: "a", Queue: queue}.Handle(echo)
	run := func(options queen.KindWorkerOptions, handlers ...queen.KindHandler) error {
		return queen.NewKindWorker(client, "g", handlers, options).Run(ctx)
	}
	var plain queen.KindWorkerOptions
	for _, err := range []error{
		run(plain), run(plain, handler, handler), run(plain, queen.KindHandler{}),
		run(queen.KindWorkerOptions{Skip: []string{"a"}}, handler),
		run(queen.KindWorkerOptions{WorkerOptions: queen.WorkerOptions{ResultTTL: time.Hour}}, handler),
		run(plain, queen.Kind[string, string]{Name: "a", Queue: queue, Debounce: itself}.Handle(echo)),
	} {
		expectError(t, err, queen.ErrInvalid)
	}
	expectError(t, run(plain, handler, queen.Kind[string, string]{Name: "b", Queue: queue + "-forbidden"}.Handle(echo)), queen.ErrForbidden)
}

func TestADelayedJobByItsID(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	kind := queen.Kind[string, string]{Name: "a", Queue: queue + "-new", Key: itself, ResultTTL: time.Minute}
	expect(t, first(kind.Job(client, "id", "").State(ctx, "g")), "unknown")
	late := enqueue(ctx, t, client, kind, "x", queen.EnqueueOptions{ID: "id", When: queen.After(time.Hour)})
	enqueue(ctx, t, client, kind, "y", queen.EnqueueOptions{ID: "id", When: queen.After(1500 * time.Millisecond)})
	runKinds(ctx, t, client, queen.KindWorkerOptions{}, kind.Handle(echo))
	expect(t, first(kind.Job(client, "id", "y").Result(ctx, "g")), "y")
	expectError(t, second(kind.Job(client, "id", "").Cancel(ctx)), queen.ErrConflict)
	expect(t, first(late.State(ctx, "g")), "scheduled")
	ok(t, second(kind.Job(client, "id", "x").Cancel(ctx)))
	expectError(t, second(late.Result(ctx, "g")), queen.ErrJobFailed)
	expectError(t, second(kind.Job(client, "none", "").Result(ctx, "g")), queen.ErrNotFound)
}

func TestADebounceHasALongestWaitAndAScheduleRunsNow(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	kind := queen.Kind[string, any]{Name: "a", Queue: queue, Debounce: itself, Delay: 2 * time.Second, MaxWait: 2500 * time.Millisecond}
	eventually(ctx, t, func() bool {
		enqueue(ctx, t, client, kind, "edit", atOnce)
		return len(storedIn(ctx, t, client, queue)) > 0
	})
	// A job is waiting for "g" only while no other group reads its partition.
	queue += "-unread"
	kind.Queue = queue
	expect(t, first(kind.Schedule(ctx, client, "yearly", "0 0 1 7 *", "UTC", "report")), "yearly")
	awaitState(ctx, t, kind.Job(client, first(client.RunTimer(ctx, queue, "yearly")), ""), "waiting")
	expect(t, first(client.CancelTimer(ctx, queue, "yearly")), true)
	expectError(t, second(client.RunTimer(ctx, queue, "yearly")), queen.ErrNotFound)
}

func TestEachCustomerAndPartitionHasItsOwnSchedule(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	keyed := queen.Kind[string, any]{Name: "a", Queue: queue + "-new", Key: itself}
	ordered := queen.Kind[string, any]{Name: "a", Queue: keyed.Queue, Partition: itself}
	schedule := func(kind queen.Kind[string, any], payload string) string {
		return first(kind.Schedule(ctx, client, "yearly", "0 0 1 7 *", "UTC", payload))
	}
	keys := []string{schedule(keyed, "x"), schedule(keyed, "y"), schedule(ordered, "p")}
	expect(t, strings.HasPrefix(keys[0], "x/spread-") && strings.HasSuffix(keys[0], "/yearly"), true)
	expect(t, []string{schedule(keyed, "x"), keys[2]}, []string{keys[0], "p/yearly"})
	for _, key := range keys {
		expect(t, first(client.CancelTimer(ctx, keyed.Queue, key)), true)
	}
	expectError(t, second(keyed.Schedule(ctx, client, "", "0 0 1 7 *", "UTC", "x")), queen.ErrInvalid)
}

func TestARepairForOneGroupLeavesTheStateAndResultOfAnother(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	lax := queen.Kind[string, string]{Name: "a", Queue: queue, ResultTTL: time.Minute}
	strict := lax
	strict.Validate = func(text string) error { return map[string]error{"bad": errors.New("no good")}[text] }
	own := enqueue(ctx, t, client, lax, "bad", atOnce)
	expect(t, first(own.State(ctx, "g")), "waiting")
	options := queen.KindWorkerOptions{WorkerOptions: queen.WorkerOptions{StartAtOldest: true}}
	audit := queen.NewKindWorker(client, "audit", []queen.KindHandler{lax.Handle(echo)}, options)
	go audit.Run(ctx)
	runKinds(ctx, t, client, options, strict.Handle(echo))
	awaitState(ctx, t, own, "failed")
	eventually(ctx, t, func() bool { return first(own.State(ctx, "audit")) == "completed" })
	ok(t, client.Repair(ctx, first(client.DeadLetters(ctx, queue, 0))[0].LetterID, "good"))
	other := lax.Job(client, own.ID, "")
	expect(t, first(other.Result(ctx, "g")), "good")
	short, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for _, job := range []*queen.JobHandle[string]{own, other} {
		expect(t, []string{first(job.State(ctx, "audit")), first(job.State(ctx, "misspelt"))}, []string{"completed", "unknown"})
		result, err := job.Result(short, "audit")
		ok(t, err)
		expect(t, result, "bad")
	}
}

func TestAClusterBeforeVersion15IsRefusedForKinds(t *testing.T) {
	requests := &tap{answer: func(request string) (int, string) {
		if strings.HasPrefix(request, "/health") {
			return http.StatusOK, `{"raft":{"kinds":15,"clusterVersion":14}}`
		}
		return 0, ""
	}}
	client, queue, ctx := connect(t, queen.Options{Transport: requests})
	kind := queen.Kind[string, any]{Name: "a", Queue: queue, Group: "g"}
	job := kind.Job(client, "id", "")
	for _, err := range []error{
		second(kind.Enqueue(ctx, client, "x", atOnce)), second(kind.Submit(ctx, client, "x", atOnce)),
		kind.EnqueueTx(ctx, client.Begin(), "x", atOnce), second(kind.Schedule(ctx, client, "n", "0 0 1 1 *", "", "x")),
		second(job.State(ctx, "")), second(job.Result(ctx, "")), second(job.Cancel(ctx)),
		client.ReplayFresh(ctx, "id"), client.RepairFresh(ctx, "id", 1), second(client.ReplayAllFresh(ctx, queen.DeadLetterFilter{Queue: queue})),
	} {
		expectError(t, err, queen.ErrInvalid)
		expect(t, codeOf(err), "cluster_version")
	}
	expect(t, requests.count("/dlq")+requests.count("/jobs/"), 0)
	expectError(t, second(client.RunTimer(ctx, queue, "key")), queen.ErrNotFound)
}

// workOn pushes one job, and runs a worker until handle has been called so many times.
func workOn(ctx context.Context, t *testing.T, client *queen.Client, queue string, calls int64, handle func(context.Context, *queen.Job[int]) error) {
	t.Helper()
	push(ctx, t, client, queue, 1)
	working, stop := context.WithCancel(ctx)
	defer stop()
	var count atomic.Int64
	ok(t, queen.NewWorker(client, queue, "g", func(ctx context.Context, job *queen.Job[int]) error {
		if count.Add(1) == calls {
			stop()
		}
		return handle(ctx, job)
	}, queen.WorkerOptions{Lease: time.Hour}).Run(working))
}

func TestACheckpointCommitsEachWriteOnce(t *testing.T) {
	out := func(ctx context.Context, job *queen.Delivery, text string) {
		ok(t, job.Push(ctx, queen.Message{Queue: job.Queue + "-out", Data: text}))
	}
	again := queen.Middleware{Handle: func(ctx context.Context, job *queen.Delivery, next func(context.Context) error) error {
		if job.Attempt == 1 {
			out(ctx, job, "before")
			expect(t, queen.IsRetry(next(ctx)), true)
		}
		return next(ctx)
	}}
	client, queue, ctx := connect(t, queen.Options{Middleware: []queen.Middleware{again}})
	workOn(ctx, t, client, queue, 3, func(ctx context.Context, job *queen.Job[int]) error {
		var step int
		isFound := first(job.LastCheckpoint(ctx, &step))
		expect(t, isFound, step > 0)
		if out(ctx, job.Delivery, fmt.Sprint(step)); step == 2 {
			return nil
		}
		ok(t, job.Checkpoint(ctx, step+1))
		out(ctx, job.Delivery, "dropped")
		return queen.Retry(0)
	})
	expect(t, storedIn(ctx, t, client, queue+"-out"), []string{"before", "0", "1", "2"})
}

func TestAFailedCheckpointFailsTheAttempt(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{Transport: refusing(`"checkpoint":`, http.StatusBadRequest)})
	workOn(ctx, t, client, queue, 1, func(ctx context.Context, job *queen.Job[int]) error {
		expectError(t, job.Checkpoint(ctx, 1), queen.ErrInvalid)
		return nil
	})
	expect(t, len(first(client.DeadLetters(ctx, queue, 0))), 1)
}

func TestACheckpointOfAnEndedJobCancelsItsHandler(t *testing.T) {
	for _, cause := range []error{queen.ErrCancelled, queen.ErrLeaseLost} {
		t.Run(cause.Error(), func(t *testing.T) {
			client, queue, ctx := connect(t, queen.Options{})
			workOn(ctx, t, client, queue, 1, func(own context.Context, job *queen.Job[int]) error {
				if cause == queen.ErrCancelled {
					ok(t, second(client.Cancel(ctx, queue, job.Partition, job.ID)))
				} else {
					ok(t, client.Do(ctx, "DELETE", "/api/v1/consumer-groups/g/queues/"+queue, nil, nil))
				}
				ok(t, job.Push(ctx, queen.Message{Queue: queue + "-out", Data: "dropped"}))
				expectError(t, job.Checkpoint(ctx, 1), queen.ErrConflict)
				expectError(t, context.Cause(own), cause)
				return nil
			})
			expect(t, storedIn(ctx, t, client, queue+"-out"), nil)
		})
	}
}

func TestProgressKeepsTheNewestValue(t *testing.T) {
	requests := &tap{}
	client, queue, ctx := connect(t, queen.Options{Transport: requests})
	workOn(ctx, t, client, queue, 1, func(_ context.Context, job *queen.Job[int]) error {
		expectError(t, job.Progress(strings.Repeat("x", 4096)), queen.ErrInvalid)
		for n := range 101 {
			ok(t, job.Progress(n))
			eventually(ctx, t, func() bool { return requests.count(`"progress":`) > 0 })
		}
		eventually(ctx, t, func() bool {
			shown := first(client.FindJob(ctx, queen.JobQuery{Queue: queue, ID: job.ID}))[0].Groups[0].Progress
			return shown != nil && string(shown.Value) == "100"
		})
		return nil
	})
	expect(t, requests.count(`"progress":`), 2)
	expect(t, len(first(client.DeadLetters(ctx, queue, 0))), 0)
}

func TestABatchHasNoSteps(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	push(ctx, t, client, queue, 1)
	working, stop := context.WithCancel(ctx)
	defer stop()
	ok(t, queen.NewBatchWorker(client, queue, "g", func(ctx context.Context, jobs []*queen.Job[int]) error {
		for _, err := range []error{jobs[0].Progress(1), jobs[0].Checkpoint(ctx, 1), second(jobs[0].LastCheckpoint(ctx, new(int)))} {
			expectError(t, err, queen.ErrInvalid)
		}
		stop()
		return nil
	}, queen.WorkerOptions{}).Run(working))
}

func TestAHandlerLearnsOfACancelWithoutARenewal(t *testing.T) {
	requests := refusing(`"consumerGroup":"forbidden","offset"`, http.StatusForbidden)
	client, queue, ctx := connect(t, queen.Options{Transport: requests})
	wait := func(ctx context.Context, _ *queen.Job[int]) error { <-ctx.Done(); return nil }
	other := queen.NewWorker(client, queue, "forbidden", wait, queen.WorkerOptions{Lease: time.Hour, StartAtOldest: true})
	defer other.Abort()
	go func() { ok(t, other.Run(ctx)) }()
	workOn(ctx, t, client, queue, 1, func(own context.Context, job *queen.Job[int]) error {
		eventually(ctx, t, func() bool { return requests.count(`"forbidden","offset"`) > 0 })
		ok(t, second(client.Cancel(ctx, queue, job.Partition, job.ID)))
		eventually(ctx, t, func() bool { return own.Err() != nil })
		expectError(t, context.Cause(own), queen.ErrCancelled)
		return nil
	})
	expect(t, requests.count("/extend"), 0)
	expect(t, requests.count(`"forbidden","offset"`) <= 2, true)
}

func TestSpansHaveTheKind(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{Middleware: []queen.Middleware{otelqueen.Middleware()}})
	spans := tracetest.NewSpanRecorder()
	otel.SetTracerProvider(sdk.NewTracerProvider(sdk.WithSpanProcessor(spans)))
	kind := queen.Kind[string, string]{Name: queue, Queue: queue}
	runKinds(ctx, t, client, queen.KindWorkerOptions{}, kind.Handle(echo))
	awaitState(ctx, t, enqueue(ctx, t, client, kind, "x", atOnce), "completed")
	lacksKind := func(span sdk.ReadOnlySpan) bool {
		return !slices.Contains(span.Attributes(), attribute.String("queen.job.kind", queue))
	}
	expect(t, len(slices.DeleteFunc(spans.Ended(), lacksKind)), 2)
}

func TestASpanNamesTheTypeOfItsError(t *testing.T) {
	spans := tracetest.NewSpanRecorder()
	otel.SetTracerProvider(sdk.NewTracerProvider(sdk.WithSpanProcessor(spans)))
	client, _ := queentest.NewClient(t)
	_, refusal := client.Push(t.Context(), queen.Message{})
	for name, err := range map[string]error{
		"invalid":             refusal,
		"DeadLetter":          queen.DeadLetter(refusal),
		"*errors.errorString": errors.New("failed"),
	} {
		fail := func(context.Context) error { return fmt.Errorf("wrapped: %w", err) }
		_ = otelqueen.Middleware().Push(t.Context(), queen.Message{Queue: "q"}, fail)
		attributes := spans.Ended()[len(spans.Ended())-1].Attributes()
		expect(t, slices.Contains(attributes, attribute.String("error.type", name)), true)
		expect(t, slices.Contains(attributes, attribute.String("messaging.operation.name", "send")), true)
	}
}

func TestARecordingClientListsJobsAsWritesOfDoes(t *testing.T) {
	client, enqueued := queentest.NewClient(t)
	job := queentest.NewJob[int](t, queen.Message{Queue: "q"})
	kind := queen.Kind[string, any]{Name: "a", Queue: "q", Key: itself, Partition: func(string) string { return "p" }}
	for _, options := range []queen.EnqueueOptions{{ID: "1"}, {ID: "2", When: queen.After(time.Second)}} {
		enqueue(t.Context(), t, client, kind, "acme", options)
		ok(t, kind.EnqueueTx(t.Context(), job.Tx, "acme", options))
	}
	ok(t, kind.EnqueueTx(t.Context(), client.Begin(), "uncommitted", atOnce))
	expect(t, enqueued(), queentest.WritesOf(t, job).Enqueued)
	expect(t, enqueued()[1], queentest.Enqueued{Kind: "a", Queue: "q", Key: "acme", Partition: "acme/p", ID: "2", Delay: time.Second, Payload: []byte(`"acme"`)})
	expectError(t, second(kind.Job(client, "1", "").State(t.Context(), "g")), queen.ErrInvalid)
}
