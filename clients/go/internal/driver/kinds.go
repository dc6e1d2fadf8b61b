package main

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

var causes = map[error]string{
	queen.ErrCancelled: "cancelled", queen.ErrStopTimeout: "stopped", queen.ErrAborted: "stopped",
	queen.ErrTimeLimit: "timeLimit", queen.ErrLeaseLost: "leaseLost",
}

func kindWorker(options queen.WorkerOptions) *queen.Worker {
	var handlers []queen.KindHandler
	for _, name := range given.Kinds {
		kind := queen.Kind[orders, any]{Name: name, Queue: given.Queue, ResultTTL: options.ResultTTL}
		handlers = append(handlers, kind.Handle(func(ctx context.Context, job *queen.Job[orders]) (any, error) {
			return job.Data.result(), handle(ctx, []*queen.Job[orders]{job})
		}))
	}
	options.ResultTTL = 0
	return queen.NewKindWorker(client, given.Group, handlers, queen.KindWorkerOptions{WorkerOptions: options, Skip: given.SkipKinds})
}

func constant(value string) func(json.RawMessage) string {
	if value == "" {
		return nil
	}
	return func(json.RawMessage) string { return value }
}

func (c command) kind() queen.Kind[json.RawMessage, any] {
	return queen.Kind[json.RawMessage, any]{Name: c.Kind, Queue: given.Queue, Key: constant(c.Key), Partition: constant(c.Partition)}
}

func (c command) job() *queen.JobHandle[any] { return c.kind().Job(client, c.ID, c.Key) }

func (c command) enqueue(ctx context.Context) (fields, error) {
	options := queen.EnqueueOptions{ID: c.ID}
	if c.DelayMs != nil {
		options.When = queen.After(time.Duration(*c.DelayMs) * time.Millisecond)
	}
	job, err := c.kind().Enqueue(ctx, client, c.Data, options)
	if err != nil {
		return nil, err
	}
	return fields{"partition": job.Partition, "id": job.ID}, nil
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
	count := 0
	for letter, err := range client.AllDeadLetters(ctx, queen.DeadLetterFilter{Queue: given.Queue, Group: given.Group, Error: c.Error}) {
		if err == nil {
			err = client.Repair(ctx, letter.LetterID, c.Data)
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
