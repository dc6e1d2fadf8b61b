package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"sync"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

const defaultKind = "mail.send"

// handles has the handles of enqueues, by the numbers of their commands.
var handles sync.Map

var causes = map[error]string{
	queen.ErrCancelled: "cancelled", queen.ErrStopTimeout: "stopped", queen.ErrAborted: "stopped",
	queen.ErrTimeLimit: "timeLimit", queen.ErrLeaseLost: "leaseLost",
}

func kindWorker(options queen.WorkerOptions) *queen.Worker {
	var handlers []queen.KindHandler
	for _, name := range given.Kinds {
		kind := queen.Kind[orders, any]{Name: name, Queue: given.Queue, Group: given.Group, ResultTTL: options.ResultTTL}
		kind.TimeLimit = time.Duration(given.KindTimeLimitsMs[name]) * time.Millisecond
		handlers = append(handlers, kind.Handle(func(ctx context.Context, job *queen.Job[orders]) (any, error) {
			return job.Data.result(), handle(ctx, []*queen.Job[orders]{job})
		}))
	}
	options.ResultTTL = 0
	return queen.NewKindWorker(client, "", handlers, queen.KindWorkerOptions{WorkerOptions: options, Skip: given.SkipKinds})
}

func constant(value string) func(json.RawMessage) string {
	if value == "" {
		return nil
	}
	return func(json.RawMessage) string { return value }
}

func (c command) kind() queen.Kind[json.RawMessage, any] {
	kind := queen.Kind[json.RawMessage, any]{
		Name: cmp.Or(c.Kind, defaultKind), Queue: given.Queue, Group: given.Group,
		Key: constant(c.Key), Partition: constant(c.Partition), Unique: constant(c.Unique), Debounce: constant(c.Debounce),
		Priority: c.Priority, Expiry: time.Duration(c.ExpiryMs) * time.Millisecond,
	}
	if c.OnFailure != "" {
		kind.OnFailure = c.kindNamed(c.OnFailure)
	}
	if c.Debounce != "" {
		kind.Delay = cmp.Or(time.Duration(c.DebounceMs)*time.Millisecond, time.Hour)
		kind.MaxWait = time.Duration(c.MaxWaitMs) * time.Millisecond
	}
	return kind
}

func (c command) job() *queen.JobHandle[any] {
	if job, isKnown := handles.Load(c.Of); isKnown && c.ID == "" {
		return job.(*queen.JobHandle[any])
	}
	return c.kind().Job(client, c.ID, c.Key)
}

func (c command) enqueueOptions() queen.EnqueueOptions {
	options := queen.EnqueueOptions{ID: c.ID}
	if c.DelayMs != nil {
		options.When = queen.After(time.Duration(*c.DelayMs) * time.Millisecond)
	}
	return options
}

func (c command) submitJob(pushes *sync.WaitGroup) {
	if receipt, err := c.kind().Submit(context.Background(), client, c.Data, c.enqueueOptions()); err != nil {
		c.report(nil, err)
	} else {
		start(pushes, func() { c.report(c.enqueued(receipt.Wait(context.Background()))) })
	}
}

func (c command) enqueue(ctx context.Context) (fields, error) {
	if !c.InTransaction {
		return c.enqueued(c.kind().Enqueue(ctx, client, c.Data, c.enqueueOptions()))
	}
	tx := client.Begin()
	if err := c.kind().EnqueueTx(ctx, tx, c.Data, c.enqueueOptions()); err != nil {
		return nil, err
	}
	jobs, err := client.CommitWithJobs(ctx, tx)
	if err != nil {
		return nil, err
	}
	job := c.kind().Job(client, jobs[0].ID, c.Key)
	job.Pushed = jobs[0]
	return c.enqueued(job, nil)
}

func (c command) enqueued(job *queen.JobHandle[any], err error) (fields, error) {
	if err != nil {
		return nil, err
	}
	handles.Store(c.N, job)
	return fields{"partition": job.Partition, "id": job.ID, "duplicate": job.Duplicate}, nil
}

func (c command) cancelJob(ctx context.Context) (fields, error) {
	_, err := c.job().Cancel(ctx)
	if errors.Is(err, queen.ErrNotFound) {
		// As in the libraries that return nothing for a missing job.
		err = nil
	}
	return fields{}, err
}

func (c command) repair(ctx context.Context) (fields, error) {
	count, repair := 0, client.Repair
	if c.Fresh {
		repair = client.RepairFresh
	}
	for letter, err := range client.AllDeadLetters(ctx, queen.DeadLetterFilter{Queue: given.Queue, Group: given.Group, Error: c.Error}) {
		if err == nil {
			err = repair(ctx, letter.LetterID, c.Data)
		}
		if err != nil {
			return nil, err
		}
		count++
	}
	return fields{"count": count}, nil
}

func takeSteps(ctx context.Context, job *queen.Job[orders]) error {
	n, first := job.Data.N, 0
	if _, err := job.LastCheckpoint(ctx, &first); err != nil {
		return err
	}
	push := func(step int) {
		must(job.Push(ctx, queen.Message{Queue: given.Queue + "-out", Partition: job.Partition, Data: fields{"n": n, "step": step}}))
	}
	for step := first; step < job.Data.Steps; step++ {
		push(step)
		if err := job.Checkpoint(ctx, step+1); err != nil {
			return err
		}
		emit("step", fields{"n": n, "step": step})
		if first == 0 && step+1 == job.Data.PauseAt {
			push(-1)
			emit("paused", fields{"n": n})
			<-ctx.Done()
			break
		}
	}
	return nil
}
