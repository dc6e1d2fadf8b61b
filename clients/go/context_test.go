package queen_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

type roundTrip func(*http.Request) (*http.Response, error)

func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

type valueKey struct{}

func second(_ any, err error) error { return err }

// frozen is a client of three nodes that respond to nothing but the acquisition of a lock.
type frozen struct {
	*queen.Client
	lock *queen.Lock
	// hosts receives the host of each request.
	hosts chan string
	// These tell whether the caller's value has reached the transport or the middleware.
	hasSentValue, hasPreparedValue, hasLostValue atomic.Bool
}

func newFrozen(t *testing.T) *frozen {
	f := &frozen{hosts: make(chan string, 100)}
	hang := func(r *http.Request) (*http.Response, error) {
		if f.lock == nil {
			return fixedResponse{`{"results":[{"acquired":true}]}`, -1}.RoundTrip(r)
		}
		if r.URL.Path == "/health" && r.Context().Value(valueKey{}) == nil {
			return nil, errors.New("no response to a probe")
		}
		f.hasSentValue.Store(r.Context().Value(valueKey{}) != nil)
		select {
		case f.hosts <- r.URL.Host:
		default:
		}
		select {
		case <-r.Context().Done():
			return nil, r.Context().Err()
		case <-t.Context().Done():
			return &http.Response{StatusCode: http.StatusRequestEntityTooLarge, Body: http.NoBody}, nil
		}
	}
	prepare := func(ctx context.Context, _ *queen.Message) error {
		f.hasPreparedValue.Store(ctx.Value(valueKey{}) != nil)
		f.hasLostValue.Store(ctx.Value(valueKey{}) == nil)
		return nil
	}
	var err error
	f.Client, err = queen.New([]string{"http://127.0.0.1:1", "http://127.0.0.1:2", "http://127.0.0.1:3"}, queen.Options{
		Transport: roundTrip(hang), Timeout: time.Hour, Deadline: time.Hour, BufferBytes: 1 << 20,
		Middleware: []queen.Middleware{{Prepare: prepare}}, Logger: slog.New(slog.DiscardHandler),
	})
	ok(t, err)
	f.lock, err = f.Lock(t.Context(), "held", queen.LockOptions{TTL: time.Hour})
	ok(t, err)
	t.Cleanup(func() {
		// The end of the test refuses the submitted pushes that still hang.
		if err := f.Close(context.Background()); !errors.Is(err, queen.ErrInvalid) {
			ok(t, err)
		}
	})
	return f
}

// calls has every call that waits for a response.
func (f *frozen) calls(ctx context.Context) map[string]func() error {
	message := queen.Message{Queue: "q"}
	key := queen.Key{Namespace: "n", Name: "k"}
	scope := queen.KeyScope{Queue: "q", Key: "k"}
	filter := queen.DeadLetterFilter{Queue: "q"}
	kind := queen.Kind[int, any]{Name: "a", Queue: "q"}
	return map[string]func() error{
		"Push":          func() error { return second(f.Push(ctx, message)) },
		"Result":        func() error { return second(queen.Result[any](ctx, f.Client, queen.Pushed{MessageID: "m"}, "g")) },
		"Cancel":        func() error { return second(f.Cancel(ctx, "q", "p", "id")) },
		"Configure":     func() error { return f.Configure(ctx, "q", nil) },
		"Do":            func() error { return f.Do(ctx, http.MethodPost, "/", nil, nil) },
		"Get":           func() error { _, _, err := queen.Get[any](ctx, f.Client, key); return err },
		"Put":           func() error { return second(f.Put(ctx, key, 1, time.Hour)) },
		"PutIf":         func() error { return second(f.PutIf(ctx, key, 1, time.Hour, 0)) },
		"Incr":          func() error { return second(f.Incr(ctx, key, 1, time.Hour)) },
		"Delete":        func() error { return second(f.Delete(ctx, key)) },
		"Commit":        func() error { tx := f.Begin(); return errors.Join(tx.Push(ctx, message), f.Commit(ctx, tx)) },
		"PushLater":     func() error { return second(f.PushLater(ctx, queen.After(0), message)) },
		"Debounce":      func() error { return second(f.Debounce(ctx, "d", queen.After(0), message)) },
		"Schedule":      func() error { return f.Schedule(ctx, "k", queen.Cron("* * * * *", "UTC"), message) },
		"CancelTimer":   func() error { return second(f.CancelTimer(ctx, "q", "k")) },
		"Lock":          func() error { return second(f.Lock(ctx, "l", queen.LockOptions{Wait: true})) },
		"Renew":         func() error { return f.lock.Renew(ctx) },
		"DeadLetters":   func() error { return second(f.DeadLetters(ctx, "q", 0)) },
		"Replay":        func() error { return f.Replay(ctx, "id") },
		"ReplayAll":     func() error { return second(f.ReplayAll(ctx, filter)) },
		"FindJob":       func() error { return second(f.FindJob(ctx, queen.JobQuery{Queue: "q", ID: "id"})) },
		"LimitKey":      func() error { return f.LimitKey(ctx, scope, queen.KeyLimits{}) },
		"ConfigureKeys": func() error { return f.ConfigureKeys(ctx, scope.Queue, queen.KeySettings{}) },
		"UnlimitKey":    func() error { return f.UnlimitKey(ctx, scope) },
		"PauseKey":      func() error { return f.PauseKey(ctx, scope) },
		"ResumeKey":     func() error { return f.ResumeKey(ctx, scope) },
		"PurgeKey":      func() error { return second(f.PurgeKey(ctx, scope)) },

		"RunTimer": func() error { return second(f.RunTimer(ctx, "q", "k")) },
		"CommitWithJobs": func() error {
			tx := f.Begin()
			return errors.Join(tx.Push(ctx, message), second(f.CommitWithJobs(ctx, tx)))
		},
		"ReplayFresh":        func() error { return f.ReplayFresh(ctx, "id") },
		"ReplayAllFresh":     func() error { return second(f.ReplayAllFresh(ctx, filter)) },
		"RepairFresh":        func() error { return f.RepairFresh(ctx, "id", 1) },
		"JobHandle.Progress": func() error { return second(kind.Job(f.Client, "id", "").Progress(ctx, "g", new(int))) },
		"Repair":             func() error { return f.Repair(ctx, "id", 1) },
		"Kind.Enqueue":       func() error { return second(kind.Enqueue(ctx, f.Client, 1, queen.EnqueueOptions{})) },
		"JobHandle.State":    func() error { return second(kind.Job(f.Client, "id", "").State(ctx, "g")) },
		"JobHandle.Result":   func() error { return second(kind.Job(f.Client, "id", "").Result(ctx, "g")) },
		"JobHandle.Cancel":   func() error { return second(kind.Job(f.Client, "id", "").Cancel(ctx)) },
		"DeleteDeadLetters":  func() error { return second(f.DeleteDeadLetters(ctx, filter)) },
		"PurgeKeyWithTimers": func() error { return second(f.PurgeKeyWithTimers(ctx, scope)) },

		"KeyBacklog": func() error { return second(f.KeyBacklog(ctx, scope)) },
		"AllDeadLetters": func() (err error) {
			for _, err = range f.AllDeadLetters(ctx, filter) {
			}
			return err
		},
		"Trace": func() error {
			if f.Trace(ctx, &queen.Delivery{}, "event", nil) {
				return nil
			}
			return errors.Join(queen.ErrUnavailable, ctx.Err())
		},
	}
}

// nextHost returns the host of the next request.
func (f *frozen) nextHost() string {
	select {
	case host := <-f.hosts:
		return host
	case <-time.After(30 * time.Second):
		return "no host"
	}
}

// ending is a context with a value. It ends with err when the test says so, whatever the time.
type ending struct {
	context.Context
	done chan struct{}
	err  error
}

func newEnding(err error) ending {
	return ending{context.WithValue(context.Background(), valueKey{}, true), make(chan struct{}), err}
}

func (e ending) Done() <-chan struct{} { return e.done }

func (e ending) Err() error {
	select {
	case <-e.done:
		return e.err
	default:
		return nil
	}
}

func TestACancelledCallDoesNotBlameADeadline(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for name, call := range newFrozen(t).calls(ctx) {
		if text := fmt.Sprint(call()); strings.Contains(text, "deadline") || !strings.Contains(text, "canceled") {
			t.Errorf("%s: the error is %s", name, text)
		}
	}
}

func TestEveryCallObeysItsContext(t *testing.T) {
	t.Parallel()
	all := new(frozen).calls(t.Context())
	for methods, at := reflect.TypeFor[*queen.Client](), 0; at < methods.NumMethod(); at++ {
		if name := methods.Method(at).Name; all[name] == nil && name != "Begin" && name != "Submit" && name != "Close" && name != "Flush" {
			t.Errorf("%s is not tested", name)
		}
	}
	for name := range all {
		for _, cause := range []error{context.Canceled, context.DeadlineExceeded} {
			f := newFrozen(t)
			ctx := newEnding(cause)
			go func() { f.nextHost(); close(ctx.done) }()
			if err := f.calls(ctx)[name](); !errors.Is(err, cause) || !errors.Is(err, queen.ErrUnavailable) {
				t.Errorf("%s, %v: the error is %v", name, cause, err)
			}
			// A request that callers share has the values of none, and is repeated without them.
			isShared := name == "Push" || name == "Result"
			if f.hasLostValue.Load() || f.hasSentValue.Load() == isShared {
				t.Errorf("%s mishandles the context's value", name)
			}
			go f.Do(t.Context(), http.MethodPost, "/", nil, nil)
			if next := f.nextHost(); next != "127.0.0.1:1" {
				t.Errorf("%s, %v: the next request went to %s", name, cause, next)
			}
		}
	}
}

func TestCallsThatOutlastTheirContext(t *testing.T) {
	t.Parallel()
	for _, cause := range []error{context.Canceled, context.DeadlineExceeded} {
		f := newFrozen(t)
		ctx := newEnding(cause)
		large := queen.Message{Queue: "q", Data: strings.Repeat("x", 600_000)}
		receipt, err := f.Submit(ctx, large)
		ok(t, err)
		go func() { f.nextHost(); close(ctx.done) }()
		for index, err := range []error{second(f.Submit(ctx, large)), second(receipt.Wait(ctx)), f.Flush(ctx), f.Close(ctx)} {
			if !errors.Is(err, cause) || !f.hasPreparedValue.Load() {
				t.Errorf("call %d returned %v", index, err)
			}
		}
	}
}

func TestHandlersAndLocksKeepOnlyTheValuesOfAContext(t *testing.T) {
	client, queue, outer := connect(t, queen.Options{})
	for _, cause := range []error{context.Canceled, context.DeadlineExceeded} {
		push(outer, t, client, queue, nil)
		running := newEnding(cause)
		var lock *queen.Lock
		ok(t, queen.NewWorker(client, queue, "g", func(ctx context.Context, _ *queen.Job[any]) (err error) {
			close(running.done)
			acquiring, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			lock, err = client.Lock(acquiring, queue, queen.LockOptions{TTL: time.Hour})
			return err
		}, queen.WorkerOptions{TimeLimit: time.Hour}).Run(running))
		if lock == nil || lock.Context().Err() != nil || lock.Context().Value(valueKey{}) == nil {
			t.Fatalf("%v: the lock has ended, or lacks the value", cause)
		}
		ok(t, lock.Release(running))
	}
}

func TestATimeLimitEndsTheContextOfALock(t *testing.T) {
	client, queue, outer := connect(t, queen.Options{})
	push(outer, t, client, queue, nil)
	working, stop := context.WithCancel(outer)
	causes := make(chan error, 1)
	ok(t, queen.NewWorker(client, queue, "g", func(ctx context.Context, _ *queen.Job[any]) error {
		stop()
		// A slow acquisition must not run into the limit.
		lock, err := client.Lock(context.WithoutCancel(ctx), queue, queen.LockOptions{TTL: time.Hour, Renew: true})
		if err == nil && ctx.Err() != nil {
			// After a stall, the limit may have come before the call, and then spares the lock.
			err = context.Cause(ctx)
		} else if err == nil {
			select {
			case <-lock.Context().Done():
			case <-time.After(30 * time.Second):
			}
			err = context.Cause(lock.Context())
		}
		causes <- err
		return err
	}, queen.WorkerOptions{TimeLimit: 300 * time.Millisecond}).Run(working))
	if cause := <-causes; cause != queen.ErrTimeLimit {
		t.Errorf("the cause is %v", cause)
	}
	if _, err := client.Lock(outer, queue, queen.LockOptions{}); !errors.Is(err, queen.ErrConflict) {
		t.Errorf("the lock was released: %v", err)
	}
}

// It is not parallel, because it measures the heap of the process.
func TestPushesThatTimeOutAreFreed(t *testing.T) {
	f := newFrozen(t)
	for _, partition := range []string{"0", "1"} {
		ok(t, second(f.Submit(t.Context(), queen.Message{Queue: "q", Partition: partition})))
		f.nextHost()
	}
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	before := heap()
	var callers sync.WaitGroup
	for caller := range 30 {
		callers.Add(1)
		go func() {
			defer callers.Done()
			for range 8 {
				ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
				_, err := f.Push(ctx, queen.Message{Queue: "q", Partition: fmt.Sprint(caller % 4), Data: strings.Repeat("x", 50_000)})
				if cancel(); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("the push returned %v", err)
				}
			}
		}()
	}
	callers.Wait()
	if kept := heap() - before; kept > 1<<20 {
		t.Errorf("%d bytes stay on the heap", kept)
	}
}
