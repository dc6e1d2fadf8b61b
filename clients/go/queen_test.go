// What the conformance suite cannot show: the library's use from many goroutines, and its Go-specific behavior.
package queen_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

// connect returns a client, a new queue without retries, and a context that bounds the test.
func connect(t *testing.T, options queen.Options) (*queen.Client, string, context.Context) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	options.Logger = slog.New(slog.DiscardHandler)
	client, err := queen.New([]string{url}, options)
	ok(t, err)
	t.Cleanup(func() { ok(t, client.Close(ctx)); cancel() })
	queue := rand.Text()
	ok(t, client.Configure(ctx, queue, map[string]any{"retryLimit": 0}))
	return client, queue, ctx
}

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

func push(ctx context.Context, t *testing.T, client *queen.Client, queue string, data any) queen.Pushed {
	t.Helper()
	pushed, err := client.Push(ctx, queen.Message{Queue: queue, Data: data})
	ok(t, err)
	return pushed
}

func TestFlushReportsFailedSubmissionsOnce(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	for range 100 {
		ok(t, second(client.Submit(ctx, queen.Message{Queue: queue, Partition: strings.Repeat("x", 5000)})))
		ok(t, second(client.Submit(ctx, queen.Message{Queue: queue})))
	}
	if err := client.Flush(ctx); !errors.Is(err, queen.ErrInvalid) || !strings.Contains(err.Error(), "100 of") {
		t.Errorf("the error is %v", err)
	}
	ok(t, client.Flush(ctx))
	ok(t, client.Close(ctx))
}

func TestEachStyleKeepsOrderAndCommitsOnce(t *testing.T) {
	const partitions, each = 12, 40
	for _, style := range []string{"plain", "pipelined", "batch"} {
		t.Run(style, func(t *testing.T) {
			client, queue, ctx := connect(t, queen.Options{BufferSize: 5})
			lock, err := client.Lock(ctx, queue, queen.LockOptions{Renew: true})
			ok(t, err)
			for partition := range partitions {
				go func() {
					for n := range each {
						_, err := client.Submit(ctx, queen.Message{Queue: queue, Partition: fmt.Sprint(partition), Data: n})
						ok(t, err)
					}
				}()
			}
			working, stop := context.WithCancel(ctx)
			defer stop()
			var next sync.Map
			var total atomic.Int64
			counter := queen.Key{Namespace: "test", Name: queue}
			one := func(_ context.Context, job *queen.Job[int]) error {
				if expected, _ := next.Swap(job.Partition, job.Data+1); expected != job.Data && (expected != nil || job.Data != 0) {
					t.Errorf("partition %s got %d instead of %v", job.Partition, job.Data, expected)
				}
				if total.Add(1) == partitions*each {
					stop()
				}
				if job.Data%4 != 0 {
					return nil
				}
				return errors.Join(job.Guard(lock), job.Incr(counter, 1, time.Hour), lock.Renew(ctx))
			}
			options := queen.WorkerOptions{Concurrency: 5, PipelineAcks: style == "pipelined", Lease: time.Hour}
			worker := queen.NewWorker(client, queue, "g", one, options)
			if style == "batch" {
				worker = queen.NewBatchWorker(client, queue, "g", func(ctx context.Context, jobs []*queen.Job[int]) (err error) {
					for _, job := range jobs {
						err = errors.Join(err, one(ctx, job))
					}
					return err
				}, options)
			}
			ok(t, worker.Run(working))
			if sum, _, err := queen.Get[int](ctx, client, counter); sum != partitions*each/4 {
				t.Errorf("the counter is %d: %v", sum, err)
			}
		})
	}
}

func TestAnAbandonedPushSaysWhetherItMayBeStored(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{BufferSize: 8})
	var callers sync.WaitGroup
	errs := make([]error, 200)
	for n := range errs {
		callers.Add(1)
		go func() {
			defer callers.Done()
			short, cancel := context.WithTimeout(ctx, time.Duration(n)*100*time.Microsecond)
			defer cancel()
			_, errs[n] = client.Push(short, queen.Message{Queue: queue, ID: fmt.Sprint(n)})
		}()
	}
	callers.Wait()
	if !errors.Is(errs[0], context.DeadlineExceeded) {
		t.Errorf("a push without any time returned %v", errs[0])
	}
	for n, first := range errs {
		again, err := client.Push(ctx, queen.Message{Queue: queue, ID: fmt.Sprint(n)})
		ok(t, err)
		var failure *queen.Error
		if isKnown := !errors.As(first, &failure) || !failure.MayHaveTakenEffect; isKnown && again.Duplicate != (first == nil) {
			t.Errorf("push %d returned %v, and its repetition %+v", n, first, again)
		}
	}
}

func TestABadJobFailsAlone(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	worker := queen.NewWorker(client, queue, "g", func(_ context.Context, job *queen.Job[string]) error {
		switch job.Data {
		case "panic":
			panic("boom")
		case "exit":
			runtime.Goexit()
		case "typed nil":
			return (*os.PathError)(nil)
		case "nil lock":
			return job.Guard(nil)
		case "ignored error":
			_ = job.Put(queen.Key{Namespace: "test", Name: queue}, math.NaN(), time.Hour)
		}
		return job.SetResult(job.Data)
	}, queen.WorkerOptions{ResultTTL: time.Hour})
	go func() { ok(t, worker.Run(ctx)) }()
	for data, text := range map[any]string{"panic": "boom", "exit": "goroutine", "typed nil": "nil pointer", "nil lock": "guard", "ignored error": "NaN", 7: "cannot be decoded"} {
		_, err := queen.Result[string](ctx, client, push(ctx, t, client, queue, data), "g")
		if !errors.Is(err, queen.ErrJobFailed) || !strings.Contains(err.Error(), text) {
			t.Errorf("%v: %v", data, err)
		}
	}
	if result, err := queen.Result[string](ctx, client, push(ctx, t, client, queue, "good"), "g"); result != "good" {
		t.Errorf("the result is %q: %v", result, err)
	}
}

func TestAReleaseOutlastsItsContext(t *testing.T) {
	client, name, ctx := connect(t, queen.Options{})
	for range 2 {
		lock, err := client.Lock(ctx, name, queen.LockOptions{TTL: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		ok(t, lock.Release(lock.Context()))
	}
}

func TestARerunKeepsOnlyItsOwnWrites(t *testing.T) {
	twice := queen.Middleware{Handle: func(ctx context.Context, _ *queen.Delivery, next func(context.Context) error) error {
		if next(ctx) == nil {
			return nil
		}
		return next(ctx)
	}}
	client, queue, ctx := connect(t, queen.Options{Middleware: []queen.Middleware{twice}})
	push(ctx, t, client, queue, nil)
	working, stop := context.WithCancel(ctx)
	counter, runs := queen.Key{Namespace: "test", Name: queue}, int64(0)
	ok(t, queen.NewWorker(client, queue, "g", func(_ context.Context, job *queen.Job[any]) error {
		stop()
		runs++
		if ok(t, job.Incr(counter, runs*10, time.Hour)); runs == 1 {
			panic("the first run fails")
		}
		return nil
	}, queen.WorkerOptions{}).Run(working))
	if sum, _, err := queen.Get[int](ctx, client, counter); sum != 20 {
		t.Errorf("the counter is %d: %v", sum, err)
	}
}

func TestAbortCancelsAHandlerAndReleasesItsMessage(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	push(ctx, t, client, queue, nil)
	var attempts []int
	for range 2 {
		var worker *queen.Worker
		worker = queen.NewWorker(client, queue, "g", func(ctx context.Context, job *queen.Job[any]) error {
			attempts = append(attempts, job.Attempt)
			worker.Abort()
			<-ctx.Done()
			if cause := context.Cause(ctx); cause != queen.ErrAborted {
				t.Errorf("the cause is %v", cause)
			}
			return ctx.Err()
		}, queen.WorkerOptions{Lease: time.Hour})
		ok(t, worker.Run(ctx))
	}
	if !slices.Equal(attempts, []int{1, 1}) {
		t.Errorf("the attempts are %v", attempts)
	}
}

func TestInvalidArguments(t *testing.T) {
	client, queue, ctx := connect(t, queen.Options{})
	nothing := func(context.Context, *queen.Job[any]) error { return nil }
	for index, err := range []error{
		second(queen.New(nil, queen.Options{})),
		second(queen.New([]string{"localhost:6632"}, queen.Options{})),
		second(queen.New([]string{"http://user:secret@localhost"}, queen.Options{})),
		second(client.Push(ctx, queen.Message{})),
		second(client.Push(ctx, queen.Message{Queue: queue, Partition: "\xff"})),
		second(client.Push(ctx, queen.Message{Queue: queue, Headers: map[string]string{"name": "\xff"}})),
		second(client.Push(ctx, queen.Message{Queue: queue, Data: make(chan int)})),
		second(client.Put(ctx, queen.Key{Namespace: "test", Name: queue}, 1, 0)),
		second(client.PushLater(ctx, queen.When{}, queen.Message{Queue: queue})),
		second(client.PushLater(ctx, queen.Cron("* * * * *", "UTC"), queen.Message{Queue: queue})),
		queen.NewWorker(client, queue, "", nothing, queen.WorkerOptions{}).Run(ctx),
		queen.NewWorker(client, queue, "g", nothing, queen.WorkerOptions{Concurrency: -1}).Run(ctx),
		queen.NewWorker(client, queue, "g", nothing, queen.WorkerOptions{Where: "not a ( filter"}).Run(ctx),
	} {
		if !errors.Is(err, queen.ErrInvalid) || strings.Contains(err.Error(), "secret") {
			t.Errorf("call %d returned %v", index, err)
		}
	}
	ok(t, client.Close(ctx))
	if _, err := client.Push(ctx, queen.Message{Queue: queue}); !errors.Is(err, queen.ErrClosed) {
		t.Errorf("a closed client returned %v", err)
	}
}

func TestTheOutermostOutcomeDecides(t *testing.T) {
	retry := queen.Retry(0)
	for err, isRetry := range map[error]bool{
		queen.DeadLetter(retry): false,
		fmt.Errorf("wrapped: %w", queen.DeadLetter(errors.Join(os.ErrClosed, retry))): false,
		errors.Join(queen.DeadLetter(retry), retry):                                   true,
		errors.Join(fmt.Errorf("wrapped: %w", queen.DeadLetter(nil)), retry):          true,
	} {
		if queen.IsRetry(err) != isRetry || queen.IsDeadLetter(err) == isRetry {
			t.Errorf("%q has the wrong outcome", err)
		}
	}
}

func TestAJobNeverWaitsForItsOwnDeferredRelease(t *testing.T) {
	twice := queen.Middleware{Handle: func(ctx context.Context, _ *queen.Delivery, next func(context.Context) error) error {
		return errors.Join(next(ctx), next(ctx))
	}}
	client, queue, ctx := connect(t, queen.Options{Middleware: []queen.Middleware{twice}})
	push(ctx, t, client, queue, nil)
	working, stop := context.WithCancel(ctx)
	options := queen.LockOptions{TTL: time.Hour, Wait: true}
	ok(t, queen.NewWorker(client, queue, "g", func(ctx context.Context, job *queen.Job[any]) error {
		stop()
		lock, err := client.Lock(ctx, queue, options)
		if ok(t, err); err != nil {
			return err
		}
		ok(t, errors.Join(job.Guard(lock), lock.Release(ctx)))
		if _, err = client.Lock(ctx, queue, options); !errors.Is(err, queen.ErrConflict) || ctx.Err() != nil {
			t.Errorf("the second acquisition returned %v", err)
		}
		return err
	}, queen.WorkerOptions{TimeLimit: time.Minute}).Run(working))
}
