package queen

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// limitGrace is how long a handler has to return after its time limit, at most.
	limitGrace = 5 * time.Second
	// flushDelay is how long a completed message waits for a pipelined ack.
	flushDelay = 250 * time.Millisecond
)

// lane runs the messages of one partition under one lease, in order, or one separate job of a line.
type lane struct {
	*lease
	partitionID, partition string
	// first and last are the offsets that the pop delivered.
	first, last uint64
	isUnordered bool
	// isSeparate tells that its lease has other jobs of its line, each in a lane of its own (rule W34).
	isSeparate bool
	// jobs has the messages that are not settled.
	jobs   []*Delivery
	ctx    context.Context
	cancel context.CancelCauseFunc
	// previous has the lanes that this one replaces. done is closed when this one has ended.
	previous []*lane
	done     chan struct{}
	// alone is set for a suspect, and signalled when the worker has no other lease.
	alone      chan struct{}
	hasStarted atomic.Bool
	// handling is the first job of a running handler. Whoever takes it continues the lane.
	handling atomic.Pointer[Delivery]
	// unacked is the last completed message that no pipelined ack covers yet, and flushAt when it gets one.
	unacked *Delivery
	flushAt time.Time

	// turn is set for a spare lane, and closed when it gets a slot or is dropped.
	turn chan struct{}
	// since is when it was received, and waited how long it then had no slot.
	since  time.Time
	waited time.Duration
	// The consumer's mutex protects these. A finished lane has given up its slot before its ack is
	// durable, which a careful one does not.
	hasSlot, isCounted, isFinished, isCareful bool

	withdrawal sync.Mutex
	// withdrawn has the offsets that were cancelled in the broker.
	withdrawn map[uint64]bool
	batch     []*Delivery
	// unfinished has the running jobs, and those that wait behind them.
	unfinished []*Delivery
	interrupt  context.CancelCauseFunc
}

func (l *lease) addLane(partitionID, partition string) *lane {
	added := &lane{lease: l, partitionID: partitionID, partition: partition, done: make(chan struct{})}
	added.ctx, added.cancel = context.WithCancelCause(l.ctx)
	l.lanes = append(l.lanes, added)
	return added
}

// excludes reports whether the broker never leases two lanes of one partition together (rule W23).
func (l *lane) excludes(other *lane) bool {
	areOrdered := !l.isUnordered && !other.isUnordered
	return areOrdered || (l.first <= other.last && other.first <= l.last)
}

// growStack gives a new goroutine a stack of 8 KiB. The runtime would otherwise grow it deep inside
// encoding/json, where it has many frames to adjust, and would do so for each job.
//
//go:noinline
func growStack() {
	var frame [4 << 10]byte
	runtime.KeepAlive(&frame)
}

// growSenderStack gives it 16 KiB, because a response is decoded below the frames of its request.
//
//go:noinline
func growSenderStack() {
	var frame [10 << 10]byte
	runtime.KeepAlive(&frame)
}

func (l *lane) run() {
	isSpare := l.turn != nil && !l.awaitSlot()
	if isSpare && l.ctx.Err() == nil {
		l.releaseSpare()
	}
	for _, previous := range l.previous {
		<-previous.done
	}
	if l.previous = nil; isSpare {
		l.leave()
		return
	}
	if l.alone != nil {
		select {
		case <-l.alone:
		case <-l.ctx.Done():
		case <-l.stopping.Done():
		}
	}
	l.step()
}

func (l *lane) leave() {
	l.flush()
	// A partition that was taken from a live lease has nothing to release.
	if len(l.jobs) > 0 && (l.ctx.Err() == nil || l.lease.ctx.Err() != nil || context.Cause(l.ctx) == ErrStopTimeout) {
		l.addLeftover(l)
	}
	l.vacate()
}

func (l *lane) vacate() {
	l.cancel(nil)
	l.laneEnded(l)
	close(l.done)
	l.running.Done()
}

func (l *lane) mayStart() bool {
	l.confirm()
	l.hasStarted.Store(true)
	return l.ctx.Err() == nil && l.stopping.Err() == nil && !l.hasLeftovers.Load() && !l.isTooLate()
}

// step runs and settles the next job or batch. Each step has a new goroutine, because a handler can
// end its goroutine, or leave it locked to a thread.
func (l *lane) step() {
	growStack()
	if !l.mayStart() {
		l.leave()
		return
	}
	ctx, interrupt := context.WithCancelCause(l.ctx)
	batch, tx, err := l.begin(interrupt), &Tx{client: l.client, isJob: true, pinsGuards: true}, errGoexit
	l.handling.Store(l.jobs[0])
	// This also runs after runtime.Goexit.
	defer func() {
		if l.handling.Swap(nil) == nil {
			// The worker has stopped without it.
			tx.close()
			unpin(tx.takePins(0))
			return
		}
		continues := l.settle(batch, tx.close(), err)
		unpin(tx.takePins(0))
		if interrupt(nil); continues && len(l.jobs) > 0 {
			go l.step()
		} else {
			l.leave()
		}
	}()
	for _, job := range batch {
		job.Tx, job.lane = tx, l
	}
	switch {
	case len(batch) == 0:
	case l.kinds != nil && l.kinds[batch[0].Kind()].handle == nil:
		err = l.bypass(batch[0])
	case l.timeLimit(batch[0]) > 0 || l.unacked != nil:
		err = l.supervise(ctx, batch, tx)
	default:
		err = l.invoke(ctx, batch)
	}
}

// invoke runs the middleware and the handler.
func (l *lane) invoke(ctx context.Context, batch []*Delivery) error {
	job := &jobContext{Context: ctx, tx: batch[0].Tx, messageID: batch[0].MessageID, attempt: batch[0].Attempt}
	defer func() {
		if hadLocks := job.close(); hadLocks {
			l.beCareful()
		}
	}()
	if err := surround(job, l.client.options.Middleware, l.handle, batch); err != nil {
		return err
	}
	// A cancelled handler may have returned before the end of its work.
	return context.Cause(l.ctx)
}

// settle acts on the outcome of a handler, and reports whether the lane continues.
func (l *lane) settle(batch []*Delivery, added writes, err error) bool {
	if err = cmp.Or(err, added.err); err == nil && len(batch) > 0 && l.resultTTL(batch[0]) > 0 {
		added, err = l.withResult(added, batch[0])
	}
	isWithdrawn, first := l.finish(), l.jobs[0]
	if err != nil || added.count() > 0 {
		l.beCareful()
	}
	switch {
	case len(batch) == 0 || (isWithdrawn && len(batch) == 1):
		l.note("the message was cancelled, so its job and its writes are dropped", first, nil)
		l.flush()
		return l.complete(1)
	case isWithdrawn:
		l.note("a message of the batch was cancelled, so the others are released", first, nil)
		return false
	case l.ctx.Err() != nil && (err != nil || len(batch) > 1):
		// The handler of a cancelled batch may have returned before its last job.
		l.note("the job was cancelled, and is returned to the broker", first, context.Cause(l.ctx))
		l.addStarted(leasedJob{l.partitionID, batch[len(batch)-1].Offset})
		return false
	case err != nil && first.noRoom.Load() != nil && outermost(err) == nil:
		l.flush()
		return l.waitForRoom(1, first.noRoom.Load())
	case err != nil:
		l.flush()
		return l.reject(len(batch), err)
	case added.count() > 0:
		// Neither a failure nor a rollback completes the messages before it.
		l.flush()
		return l.commit(len(batch), added)
	case l.options.PipelineAcks && len(l.jobs) > 1:
		if l.unacked == nil {
			l.flushAt = time.Now().Add(flushDelay)
		}
		l.unacked, l.jobs = first, l.jobs[1:]
		if time.Now().After(l.flushAt) {
			l.flush()
		}
		return true
	}
	// This ack is cumulative.
	if l.unacked = nil; len(batch) == len(l.jobs) {
		l.freeEarly()
	}
	return l.complete(len(batch))
}

// begin returns the jobs for the next call of the handler. There are none if the first message is cancelled.
func (l *lane) begin(interrupt context.CancelCauseFunc) []*Delivery {
	l.withdrawal.Lock()
	defer l.withdrawal.Unlock()
	first, count := l.jobs[0], 0
	for _, job := range l.jobs {
		// After a failure or a crash, batches of one show which message is at fault.
		isApart := count > 0 && (!l.isBatch || first.Attempt > 1 || !l.mayShareBatch(first, job))
		if isApart || l.withdrawn[job.Offset] {
			break
		}
		count++
	}
	l.batch, l.unfinished, l.interrupt = l.jobs[:count], l.jobs, interrupt
	return l.batch
}

// mayShareBatch is false if middleware, which sees only the first job, could take its headers for those of the other.
func (l *lane) mayShareBatch(first, other *Delivery) bool {
	if len(l.client.options.Middleware) == 0 {
		return true
	}
	own, others := maps.Clone(first.Headers), maps.Clone(other.Headers)
	delete(own, "traceparent")
	delete(others, "traceparent")
	return maps.Equal(own, others)
}

// finish reports whether a message of the batch was cancelled meanwhile.
func (l *lane) finish() bool {
	l.withdrawal.Lock()
	defer l.withdrawal.Unlock()
	isWithdrawn := l.hasWithdrawn()
	l.batch, l.unfinished = nil, l.jobs[len(l.batch):]
	return isWithdrawn
}

func (l *lane) hasWithdrawn() bool {
	return slices.ContainsFunc(l.batch, func(job *Delivery) bool { return l.withdrawn[job.Offset] })
}

func (l *lane) withdraw(offset uint64) {
	l.withdrawal.Lock()
	defer l.withdrawal.Unlock()
	if l.withdrawn == nil {
		l.withdrawn = map[uint64]bool{}
	}
	if l.withdrawn[offset] = true; l.hasWithdrawn() {
		l.interrupt(ErrCancelled)
	}
}

// supervise runs the handler in another goroutine, and sends a pipelined ack that becomes due.
// It leaves a handler behind that ignores its time limit (rule W13).
func (l *lane) supervise(ctx context.Context, batch []*Delivery, tx *Tx) error {
	limit, began := l.timeLimit(batch[0]), time.Now()
	var abandon, flush <-chan time.Time
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, limit, ErrTimeLimit)
		defer cancel()
		abandon = time.After(min(limit, forever) + min(limit, limitGrace))
	}
	if l.unacked != nil {
		flush = time.After(time.Until(l.flushAt))
	}
	type outcome struct {
		err  error
		took time.Duration
	}
	ended := make(chan outcome, 1)
	go func() {
		growStack()
		err := errGoexit
		defer func() { tx.close(); ended <- outcome{err, time.Since(began)} }()
		err = l.invoke(ctx, batch)
	}()
	var result outcome
	for isRunning := true; isRunning; {
		select {
		case result = <-ended:
			isRunning = false
		case <-flush:
			l.flush()
		case <-abandon:
			// After the stop timeout, the end of the lane would release the lease.
			if len(ended) == 0 && !l.isStopOverdue.Load() {
				l.note("the handler ignores its time limit, and is left running", batch[0], nil)
				result, isRunning = outcome{took: limit}, false
			}
		}
	}
	if limit > 0 && result.took >= limit {
		// The cause is only text, so that a retry that the handler asks for does not count.
		return fmt.Errorf("the job has run for more than %v: %v", limit, cmp.Or(result.err, ErrTimeLimit))
	}
	return result.err
}

func (l *lane) withResult(added writes, job *Delivery) (writes, error) {
	write, err := putting(map[string]any{"value": job.result.Load()}, l.resultTTL(job))
	key := resultKey(l.group, job.MessageID)
	write.Namespace, write.Key = key.Namespace, key.Name
	added.keys = append(added.keys, write)
	return added, err
}

func (l *lane) note(text string, job *Delivery, err error) {
	var attributes []any
	if key, last := path.Split(job.Partition); job.Kind() == "" || !strings.HasPrefix(last, "spread-") {
		attributes = []any{"partition", job.Partition}
	} else if key != "" {
		attributes = []any{"customer", strings.TrimSuffix(key, "/")}
	}
	attributes = append(attributes, "id", job.ID, "attempt", job.Attempt)
	if kind := job.Kind(); kind != "" {
		attributes = append(attributes, "kind", kind)
	}
	if err != nil {
		attributes = append(attributes, "error", err)
	}
	l.log.Warn("queen: "+text, attributes...)
}
