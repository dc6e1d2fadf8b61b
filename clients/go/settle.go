package queen

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
)

const (
	// errorBytesMax is how much of an error the broker keeps.
	errorBytesMax = 8192
	// repeatedErrorBytesMax applies to an error that is repeated for each job of a batch.
	repeatedErrorBytesMax = 256
	// The token is at fault if it is refused in so many partitions, without a commit in between.
	refusedPartitionsMax = 3
	refusalDelay         = time.Second
	// After a cap has refused a job's writes, that delay doubles with each delivery, so many times at most.
	fullDoublingsMax = 6
)

type ack struct {
	// Type and Group are set in a transaction.
	Type           string  `json:"type,omitempty"`
	Group          string  `json:"consumerGroup,omitempty"`
	ID             string  `json:"transactionId"`
	PartitionID    string  `json:"partitionId"`
	LeaseID        string  `json:"leaseId"`
	Status         string  `json:"status"`
	Error          string  `json:"error,omitempty"`
	DelayMs        *int64  `json:"delayMs,omitempty"`
	DelayKey       bool    `json:"delayKey,omitempty"`
	WaitingForRoom bool    `json:"waitingForRoom,omitempty"`
	UnknownKind    *string `json:"unknownKind,omitempty"`
	WaitedMicros   int64   `json:"waitedMicros,omitempty"`
}

func (l *lane) completion(job *Delivery) ack {
	return ack{ID: job.ID, PartitionID: l.partitionID, LeaseID: l.id, Status: "completed", WaitedMicros: min(l.waited.Microseconds(), 1<<32-1)}
}

// repeatFor encodes a retry for the other jobs of its batch.
// The broker delays an unordered job only if an ack names it (rule W17).
func (a ack) repeatFor(jobs []*Delivery) [][]byte {
	a.Error = strings.ToValidUTF8(a.Error[:min(len(a.Error), repeatedErrorBytesMax)], "")
	repeats := make([][]byte, len(jobs))
	for index, job := range jobs {
		a.ID = job.ID
		repeats[index] = mustEncode(a)
	}
	return repeats
}

// flush acknowledges what PipelineAcks has completed. If the broker does not confirm that, the lane is cancelled.
func (l *lane) flush() {
	if job := l.unacked; job != nil {
		l.unacked = nil
		if !l.acknowledge(job, l.completion(job), false).isAccepted() {
			l.hasLeftovers.Store(true)
			l.cancel(ErrLeaseLost)
		}
	}
}

// complete acknowledges the next messages, and reports whether the lane continues. So do reject and commit.
func (l *lane) complete(count int) bool {
	last := l.jobs[count-1]
	if !l.acknowledge(last, l.completion(last), count == len(l.jobs)).isAccepted() {
		return false
	}
	l.jobs = l.jobs[count:]
	return true
}

// reject acknowledges the first message of a batch as anything but completed. The others are dropped (rule W5).
func (l *lane) reject(count int, cause error) bool {
	job, fields := l.jobs[0], l.completion(l.jobs[0])
	// A method of the handler's error can panic too.
	text := fmt.Sprint(cause)
	text = strings.ToValidUTF8(text[:min(len(text), errorBytesMax)], "")
	asked, isRetry := outermost(cause).(*retry)
	switch {
	case isRetry:
		delay := min(roundUp(max(asked.delay, 0), time.Millisecond), 1<<32-1)
		fields.Status, fields.DelayMs, fields.DelayKey = "retry", &delay, asked.isWholeKey
		fields.WaitingForRoom, fields.Error, fields.UnknownKind = asked.refusal != "", asked.refusal, asked.unknownKind
		if cause != error(asked) {
			// The handler has wrapped the retry, or joined it with its reason.
			fields.Error = text
		}
	case count > 1:
		l.note("the batch failed, and is tried one message at a time", job, cause)
		fields.Status, fields.DelayMs, fields.Error = "retry", new(int64), "its batch failed: "+text
	case IsDeadLetter(cause):
		l.note("the job becomes a dead letter", job, cause)
		fields.Status, fields.Error = "dlq", text
	default:
		l.note("the job failed", job, cause)
		fields.Status, fields.Error = "failed", text
	}
	var repeats [][]byte
	if isRetry && l.isUnordered {
		repeats = fields.repeatFor(l.jobs[1:count])
	}
	result := l.acknowledge(job, fields, true, repeats...)
	if result.isAccepted() && result.LeaseReleased {
		l.jobs = nil
	}
	if result.Dlq && l.resultTTL(job) > 0 {
		const limit = "the message has reached maxDeliveries"
		value := map[string]string{"error": cmp.Or(fields.Error, limit)}
		if fields.Status == "retry" && fields.Error != "" {
			value["error"] = limit + "; last error: " + fields.Error
		}
		if _, err := l.client.Put(l.aborted, resultKey(l.group, job.MessageID), value, l.resultTTL(job)); err != nil {
			l.note("cannot store the failure as the job's result", job, err)
		}
	}
	return false
}

func (l *lane) acknowledge(job *Delivery, fields ack, freesSlot bool, repeats ...[]byte) ackResult {
	t := l.deliver(l.acks, job, ticket{body: mustEncode(fields), repeats: repeats, freesSlot: freesSlot, hasError: fields.Error != ""})
	switch {
	case t.err != nil && t.err.kind != ErrUnavailable:
		l.fail(t.err)
	case t.err == nil && !t.acked.isAccepted() && !t.isRepeated:
		l.note("the ack was rejected, so the message may be delivered again", job, errors.New(t.acked.Error))
	}
	return t.acked
}

func (l *lane) commit(count int, added writes) bool {
	last := l.jobs[count-1]
	fields := l.completion(last)
	fields.Type, fields.Group = "ack", l.group
	giveBack, err := takeTurns(l.aborted, added.guards)
	if err != nil {
		return false
	}
	t := l.deliver(l.commits, last, ticket{body: added.body(&fields), freesSlot: count == len(l.jobs), timeout: guardedTimeout(added.guards)})
	giveBack()
	switch {
	case t.err == nil:
		l.committed()
		l.jobs = l.jobs[count:]
		return true
	case t.err.kind == ErrUnavailable:
	case t.err.Code == "rejected_ack":
		if !t.isRepeated {
			l.note("the commit was rejected, so the message may be delivered again", last, t.err)
		}
	case t.err.Code == "duplicate":
		// Another run would push the same ID.
		return l.reject(count, DeadLetter(fmt.Errorf("a push of the handler is a duplicate: %w", t.err)))
	case t.err.kind == ErrFull:
		return l.waitForRoom(count, t.err)
	case t.err.kind == ErrUnauthorized || t.err.Code == "cluster_version":
		// No message is at fault, so none may use up its retries.
		l.fail(t.err)
	case t.err.kind == ErrForbidden:
		return l.forbidden(count, t.err, l.resultTTL(last) > 0 && added.count() == 1)
	case l.resultTTL(last) > 0 && added.isResultRefused(t.err):
		return l.reject(count, unstorable(t.err))
	default:
		return l.reject(count, t.err)
	}
	return false
}

// waitForRoom returns a job whose writes a cap has refused, and uses no attempt (rule W19).
func (l *lane) waitForRoom(count int, refusal *Error) bool {
	l.note("a cap has refused the job's writes, so it is tried again", l.jobs[0], refusal)
	delay := refusalDelay << min(max(l.jobs[0].Attempt-1, 0), fullDoublingsMax)
	return l.reject(count, &retry{delay: delay, refusal: refusal.text})
}

func (c *consumer) committed() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hasCommitted = true
	clear(c.refused)
}

// forbidden decides whether a 403 is the fault of the message or of the worker's token (rule W12).
func (l *lane) forbidden(count int, err *Error, isOnlyResult bool) bool {
	source := l.partitionID
	if l.isUnordered {
		// Each unordered message counts as a partition.
		source = fmt.Sprintf("%s/%d", source, l.jobs[0].Offset)
	}
	l.mu.Lock()
	isUnproven := !l.refused[source] && !l.hasCommitted
	l.refused[source] = true
	isTokenAtFault := len(l.refused) >= refusedPartitionsMax
	l.mu.Unlock()
	switch {
	// No message chooses the key of its result.
	case isTokenAtFault || isOnlyResult:
		l.fail(err)
		return false
	case isUnproven:
		l.note("the job's writes were refused, so it is tried again", l.jobs[0], err)
		return l.reject(count, Retry(refusalDelay))
	}
	return l.reject(count, err)
}

// deliver repeats an ack or a commit for at least as long as its lease may be live (rule W8).
func (l *lane) deliver(line *line, job *Delivery, first ticket) *ticket {
	freesSlot, isRepeated := first.freesSlot, false
	began, pauses, isAlone := time.Now(), backoff{longest: min(l.options.Lease/4, pauseMax)}, first.timeout > 0
	for {
		t := &ticket{lane: l, body: first.body, repeats: first.repeats, freesSlot: freesSlot, timeout: first.timeout, isRepeated: isRepeated}
		if t.isAlone, t.isApart = isAlone, first.hasError && isRepeated; isAlone {
			line.send([]*ticket{t})
		} else {
			line.submit(t)
		}
		// Only the first attempt pops, because each repetition could lease more.
		freesSlot = false
		if t.err == nil {
			return t
		}
		isRepeated = isRepeated || t.err.MayHaveTakenEffect
		if t.err.kind != ErrUnavailable {
			if !t.isShared {
				return t
			}
			// A refusal of the whole request can concern the pop, or any one job.
			isAlone = true
			continue
		}
		isExpired, isStopping := time.Now().After(l.expiry()), l.stopping.Err() != nil
		// Other partitions can keep the lease alive, and must not delay a stop without a limit.
		isOver := (isExpired && (isStopping || time.Since(began) > l.transport.Deadline)) || (isStopping && time.Since(began) > l.options.Lease)
		if isOver || !sleep(l.aborted, pauses.next(t.err, len(l.transport.urls))) {
			l.note("the ack did not get through, so the message may be delivered again", job, t.err)
			return t
		}
	}
}

// attempt sends a request of a line once.
func (c *consumer) attempt(call request, limit time.Duration, accept func([]byte) bool) (reply, *Error) {
	call.accept, call.failed = accept, c.report
	return c.transport.callOnce(c.requests, call, c.attemptTimeout(limit))
}

func (c *consumer) attemptTimeout(limit time.Duration) time.Duration {
	return min(max(c.options.Lease/2, 5*time.Second), cmp.Or(limit, c.transport.Timeout))
}

func (t *transport) callOnce(ctx context.Context, call request, timeout time.Duration) (reply, *Error) {
	call.isOnce, call.timeout = true, timeout
	// The deadline bounds the wait for a Retry-After, and leaves the attempt its whole timeout.
	call.deadline = time.Now().Add(timeout*time.Duration(len(t.urls)) + lastAttempt)
	return t.call(ctx, call)
}
