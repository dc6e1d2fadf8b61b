package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"
	"strings"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

const step = 5 * time.Millisecond

// orders is the payload, which the handler obeys.
type orders struct {
	Trace, Cause              string
	N, Steps, PauseAt         int
	ResultBytes               *int
	Progress                  json.RawMessage
	Writes                    []write
	SleepMs, LockSeconds      int
	WaitFor, BlockUntil, Do   string
	Locks                     []string
	LockedUntil, CleanupUntil string
	IgnoreCancel, WholeKey    bool
	AddParts                  []part
	Opens                     *command
}

type write struct {
	Op, Key    string
	Value      any
	Delta      int64
	TTLSeconds int
	Guarded    bool
}

// forgiving adds a header, and ignores the errors of handlers.
var forgiving = queen.Middleware{
	Prepare: func(_ context.Context, message *queen.Message) error {
		message.Headers["middleware"] = "yes"
		return nil
	},
	Handle: func(ctx context.Context, _ *queen.Delivery, next func(context.Context) error) error {
		log.Print(next(ctx))
		return nil
	},
}

func key(name string) queen.Key { return queen.Key{Namespace: "scenarios", Name: name} }

func (w write) addTo(ctx context.Context, tx *queen.Tx) (err error) {
	if w.Guarded {
		must(tx.Guard(lock.Load()))
	}
	switch ttl := cmp.Or(time.Duration(w.TTLSeconds)*time.Second, queen.Forever); w.Op {
	case "put":
		return tx.Put(key(w.Key), w.Value, ttl)
	case "incr":
		return tx.Incr(key(w.Key), w.Delta, ttl)
	case "push":
		return tx.Push(ctx, queen.Message{Queue: given.Queue + "-out", ID: w.Key, Data: w.Value})
	case "enqueue":
		kind := queen.Kind[fields, any]{Name: defaultKind, Queue: given.Queue + "-out", Group: given.Group}
		kind.Partition = func(fields) string { return "p" }
		return kind.EnqueueTx(ctx, tx, fields{"n": w.Value}, queen.EnqueueOptions{ID: w.Key})
	case "delete":
		return tx.Delete(key(w.Key))
	}
	_, err = tx.Debounce(ctx, w.Key, queen.After(time.Hour), queen.Message{Queue: given.Queue, Data: w.Value})
	return err
}

func handle(ctx context.Context, jobs []*queen.Job[orders]) error {
	for _, job := range jobs {
		n := job.Data.N
		emit("start", withOrigin(job.Delivery, fields{"n": n, "partition": job.Partition, "attempt": job.Attempt, "headers": job.Headers, "kind": job.Kind(), "batch": len(jobs)}))
		if job.Data.Progress != nil {
			must(job.Progress(job.Data.Progress))
		}
		if job.Data.Steps > 0 {
			if err := takeSteps(ctx, job); err != nil {
				return err
			}
		}
		if job.Data.LockSeconds > 0 && job.Attempt == 1 {
			held, err := client.Lock(ctx, given.Queue, queen.LockOptions{TTL: time.Duration(job.Data.LockSeconds) * time.Second, Renew: true})
			if err != nil {
				return err
			}
			defer func() { must(held.Release(ctx)) }()
			must(job.Guard(held))
		}
		for _, name := range job.Data.Locks {
			if err := guard(ctx, job, name); err != nil {
				return err
			}
		}
		for _, it := range job.Data.Writes {
			must(it.addTo(ctx, job.Tx))
		}
		if err := addBatches(ctx, job); err != nil {
			return err
		}
		if job.Attempt == 1 {
			wait(ctx, job.Data)
		}
		cancelled := ctx.Err()
		if cancelled != nil && job.Data.CleanupUntil != "" {
			cleanUp(context.WithoutCancel(ctx), job.Data)
		}
		end := fields{"n": n, "partition": job.Partition, "cancelled": cancelled != nil}
		if cancelled != nil {
			end["cause"] = causes[context.Cause(ctx)]
		}
		emit("end", end)
		if cancelled != nil && (len(jobs) > 1 || job.Data.Do == "return") {
			return nil
		}
		if cancelled != nil {
			return cancelled
		}
		if err := act(ctx, job); err != nil {
			return err
		}
	}
	return nil
}

func guard(ctx context.Context, job *queen.Job[orders], name string) error {
	held, err := client.Lock(ctx, name, queen.LockOptions{TTL: 6 * time.Second, Wait: true, Renew: true})
	if err != nil {
		return err
	}
	must(job.Guard(held))
	must(held.Release(ctx))
	emit("locked", fields{"n": job.Data.N})
	wait(ctx, orders{WaitFor: job.Data.LockedUntil})
	return nil
}

func cleanUp(ctx context.Context, it orders) {
	held, err := client.Lock(ctx, given.Queue, queen.LockOptions{TTL: 12 * time.Second, Renew: true})
	must(err)
	emit("locked", fields{"n": it.N})
	wait(ctx, orders{WaitFor: it.CleanupUntil})
	must(held.Release(ctx))
}

func wait(ctx context.Context, it orders) {
	isMissing := func(file string) bool {
		_, err := os.Stat(cmp.Or(file, "/"))
		return err != nil
	}
	end := time.Now().Add(time.Duration(it.SleepMs) * time.Millisecond)
	for isMissing(it.BlockUntil) || ((time.Now().Before(end) || isMissing(it.WaitFor)) && (it.IgnoreCancel || ctx.Err() == nil)) {
		time.Sleep(step)
	}
}

func postpone(it orders) error {
	retry := queen.Retry(10 * time.Minute)
	if it.WholeKey {
		retry = queen.RetryKey(10 * time.Minute)
	}
	if it.Cause == "" {
		return retry
	}
	return errors.Join(errors.New(it.Cause), retry)
}

func act(ctx context.Context, job *queen.Job[orders]) error {
	if job.Data.Trace != "" {
		client.Trace(ctx, job.Delivery, job.Data.Trace, job.Data.N, given.Queue)
	}
	switch action, isFirst := job.Data.Do, job.Attempt == 1; {
	case action == "fail" && isFirst:
		return errors.New("asked to fail")
	case action == "panic" && isFirst:
		panic("asked to panic")
	case action == "retry" && isFirst:
		return queen.Retry(200 * time.Millisecond)
	case action == "busy":
		return errors.Join(errors.New("the bank is busy"), queen.Retry(0))
	case action == "postpone":
		return postpone(job.Data)
	case action == "dead":
		return queen.DeadLetter(errors.New("asked for a dead letter"))
	case action == "overruled":
		return queen.DeadLetter(errors.Join(errors.New("asked for a dead letter"), queen.Retry(0)))
	case action == "commit":
		must(job.Push(ctx, queen.Message{Queue: given.Queue + "-out", Partition: job.Partition, Data: fields{"n": job.Data.N}}))
		must(job.Incr(key(given.Queue+"-commits"), 1, queen.Forever))
	case action == "late":
		time.AfterFunc(200*time.Millisecond, func() {
			log.Print(job.Incr(key(given.Queue+"-late"), 1, queen.Forever))
			emit("lateWrite", fields{"n": job.Data.N})
		})
	}
	return job.SetResult(job.Data.result())
}

func (it orders) result() any {
	if it.ResultBytes == nil {
		return it.N
	}
	return strings.Repeat("x", *it.ResultBytes)
}
