package queen

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"sync"
)

const (
	transactionPath          = "/api/v1/transaction"
	txBatchPath              = transactionPath + "/batch"
	txBatchStart, txBatchEnd = `{"transactions":[`, "]}"
)

// A Tx collects writes that are committed together, or not at all. Each value is encoded when it is added.
// If a method returns an error, the commit fails with it too.
type Tx struct {
	client *Client

	mu sync.Mutex
	writes
	// A job's transaction is closed when its handler has returned.
	isJob, isClosed bool
	// In a worker, pins has the guards whose release waits for the commit (rule L2).
	pinsGuards bool
	pins       []*Lock
	// checkpointErr fails the job. It is set during a checkpoint, and after one that has failed.
	checkpointErr error
	checkpointing sync.Mutex
}

type writes struct {
	pushes []pushWrite
	keys   []keyWrite
	timers []timerWrite
	guards []*Lock
	err    error
	// checkpoints counts those that have taken the earlier writes. step is set for the commit of one.
	checkpoints int
	step        *jobPlace
}

// A pushWrite is a plain message or a job. They share a list, so that a partition has the order of the calls.
type pushWrite struct {
	json []byte
	// jobQueue is empty for a plain message.
	jobQueue string
	// With a batch, the write opens it, adds the part in json if there is one, and may seal it.
	batch *finishingJob
	seals bool
}

func (p pushWrite) isJob() bool { return p.jobQueue != "" }

// pushOperations returns an operation for each run of messages or of jobs.
func pushOperations(pushes []pushWrite) (operations []any) {
	var run [][]byte
	for index, it := range pushes {
		if run = append(run, it.json); index+1 < len(pushes) && pushes[index+1].isJob() == it.isJob() {
			continue
		}
		start := `{"type":"push","items":[`
		if it.isJob() {
			start = `{"type":"enqueue","jobs":[`
		}
		operations, run = append(operations, json.RawMessage(list(start, run, "]}"))), nil
	}
	return operations
}

// Begin returns an empty transaction for [Client.Commit]. It sends nothing.
func (c *Client) Begin() *Tx { return &Tx{client: c} }

// Push adds a message. If its partition already has its ID, the commit fails with the code "duplicate".
func (tx *Tx) Push(ctx context.Context, message Message) error {
	it, err := tx.client.prepare(ctx, message, "", newID())
	var text []byte
	if err == nil {
		text, err = encode(it)
	}
	return tx.add(err, func() { tx.pushes = append(tx.pushes, pushWrite{json: text}) })
}

// Guard makes the transaction commit only while the lock is held. Otherwise the code is "kv_precondition".
func (tx *Tx) Guard(lock *Lock) error {
	if lock == nil || lock.turn == nil {
		return tx.add(invalid("the guard is not a lock that was taken"), nil)
	}
	return tx.add(nil, func() {
		if !slices.Contains(tx.guards, lock) {
			tx.guards = append(tx.guards, lock)
			if tx.pinsGuards && lock.pin() {
				tx.pins = append(tx.pins, lock)
			}
		}
	})
}

func (tx *Tx) add(err error, add func()) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	switch {
	case tx.isClosed:
		return invalid("the job's handler has returned: wait for the work that adds writes")
	case err == nil:
		add()
	case tx.err == nil:
		tx.err = err
	}
	return err
}

// snapshot returns the writes so far. Later ones are only appended, so they do not change it.
func (tx *Tx) snapshot() writes {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return writes{slices.Clip(tx.pushes), slices.Clip(tx.keys), slices.Clip(tx.timers), slices.Clip(tx.guards), tx.err, tx.checkpoints, nil}
}

func (tx *Tx) restore(earlier writes) {
	// The next run may take the same locks.
	unpin(tx.takePins(len(earlier.guards)))
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if earlier.checkpoints != tx.checkpoints {
		earlier = writes{guards: earlier.guards, checkpoints: tx.checkpoints}
	}
	if !tx.isClosed {
		tx.writes = earlier
	}
}

func (tx *Tx) isOpen() bool {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	return !tx.isClosed
}

func (tx *Tx) close() writes {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.isClosed, tx.err = true, cmp.Or(tx.err, tx.checkpointErr)
	return tx.writes
}

func (w writes) count() int { return len(w.pushes) + len(w.keys) + len(w.timers) + len(w.guards) }

// body needs the turns of the guards. An ack succeeds only once, so its commit needs no idempotency key.
func (w writes) body(ack *ack) []byte {
	var body struct {
		Key        string            `json:"idempotencyKey,omitempty"`
		Operations []any             `json:"operations,omitempty"`
		Keys       []any             `json:"kv,omitempty"`
		Timers     []json.RawMessage `json:"timers,omitempty"`
		Step       *jobPlace         `json:"job,omitempty"`
	}
	if body.Step = w.step; ack == nil {
		body.Key = newID()
	} else {
		body.Operations = append(body.Operations, ack)
	}
	body.Operations = append(body.Operations, pushOperations(mergeBatches(w.pushes))...)
	for _, lock := range w.guards {
		body.Keys = append(body.Keys, lock.permit.Load().Guard)
	}
	for _, write := range mergeKeys(w.keys) {
		body.Keys = append(body.Keys, write)
	}
	body.Timers = mergeTimers(w.timers)
	return mustEncode(body)
}

// Commit applies all writes of tx once, or none. A rollback is an [Error] whose code is the broker's reason.
// Each call is a new transaction, so do not repeat one whose error has MayHaveTakenEffect.
// Concurrent commits without a guard share requests, as do the client's writes of keys and timers.
func (c *Client) Commit(ctx context.Context, tx *Tx) error {
	_, err := c.CommitWithJobs(ctx, tx)
	return err
}

// CommitWithJobs is like [Client.Commit], and returns the jobs of [Kind.EnqueueTx] and [Kind.BatchTx] in the order of those calls.
// Duplicate tells that the broker has skipped a job. A delayed one has no Offset.
func (c *Client) CommitWithJobs(ctx context.Context, tx *Tx) ([]Pushed, error) {
	if tx.isJob {
		return nil, invalid("a job's writes are committed with its ack, when its handler returns")
	}
	w := tx.snapshot()
	results, err := c.commitWrites(ctx, w)
	if err != nil {
		return nil, err
	}
	return results.jobs(mergeBatches(w.pushes)), nil
}

func (c *Client) commitWrites(ctx context.Context, w writes) (operationResults, error) {
	if w.err != nil || (w.count() == 0 && w.step == nil) {
		return nil, w.err
	}
	if len(w.guards) > 0 {
		return c.commitAlone(ctx, w)
	}
	results, err := c.committer.commit(ctx, w)
	if err != nil {
		return nil, err
	}
	return results, nil
}

// commitAlone is for a transaction that races a lock, and so must not wait for others.
func (c *Client) commitAlone(ctx context.Context, w writes) (operationResults, error) {
	giveBack, err := takeTurns(ctx, w.guards)
	if err != nil {
		return nil, err
	}
	defer giveBack()
	var response decision
	isComplete := func() bool { return w.completeness()(&response) }
	call := request{path: transactionPath, body: w.body(nil), accept: into(&response, isComplete), timeout: guardedTimeout(w.guards)}
	call.check, call.needsPermit = checkStrict, true
	if _, err := c.transport.send(ctx, call); err != nil {
		return nil, err
	}
	results, failure := response.result()
	if failure != nil {
		return nil, failure
	}
	return results, nil
}

// commitOne commits the write that add makes.
func (c *Client) commitOne(ctx context.Context, add func(*Tx) error) (operationResult, error) {
	tx := c.Begin()
	if err := add(tx); err != nil {
		return operationResult{}, err
	}
	results, err := c.commitWrites(ctx, tx.snapshot())
	return results.last(), err
}
