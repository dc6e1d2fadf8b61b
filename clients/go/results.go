package queen

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	readPauseMin = 10 * time.Millisecond
	readPauseMax = 250 * time.Millisecond
	readKeysMax  = 200
	// valueBytesDefault is the broker's default limit for a KV value.
	valueBytesDefault = 65_536
	// When the broker is first asked whether a job has failed or was cancelled, and how often afterwards.
	outcomeAfter    = 250 * time.Millisecond
	outcomeInterval = time.Second
)

func resultKey(group, messageID string) Key { return Key{"queen-results", group + "/" + messageID} }

// unstorable makes a job a dead letter. Another run would return the same, and repeat the handler's side effects.
func unstorable(reason error) error {
	return DeadLetter(fmt.Errorf("the result cannot be stored: %w", reason))
}

// isResultRefused reports whether the broker has refused a commit for good because of its result,
// which is the last key. The refusal does not name the write.
func (w writes) isResultRefused(err *Error) bool {
	result, largestKey, others := len(w.keys[len(w.keys)-1].Value), 0, 0
	for _, write := range w.keys[:len(w.keys)-1] {
		largestKey, others = max(largestKey, len(write.Value)), others+len(mustEncode(write))
	}
	for _, push := range w.pushes {
		others += len(push.json)
	}
	for _, timer := range w.timers {
		others += len(timer.json)
	}
	if err.Code == "kv_value_too_large" {
		return result >= largestKey
	}
	isBodyTooLarge := err.Status == http.StatusRequestEntityTooLarge && result > max(others, valueBytesDefault)
	return err.kind == ErrInvalid && (w.count() == 1 || isBodyTooLarge)
}

// Result waits until ctx ends for the value that the group's handler has given to [Delivery.SetResult].
// The worker needs [WorkerOptions.ResultTTL]. The error is [ErrJobFailed] for a dead letter or a cancelled job.
func Result[T any](ctx context.Context, client *Client, pushed Pushed, group string) (value T, err error) {
	if err := checkNames(group, pushed.MessageID); err != nil {
		return value, err
	}
	w := &waiter{pushed: pushed, group: group, askAt: time.Now().Add(outcomeAfter), done: make(chan struct{})}
	client.results.add(w)
	defer client.results.remove(w)
	select {
	case <-w.done:
	case <-ctx.Done():
		client.results.attempt.callerLeft(ctx.Err())
		return value, newError(ErrUnavailable, "the job has no result yet: %v", ctx.Err()).withCause(ctx.Err())
	}
	if w.err != nil {
		return value, w.err
	}
	var stored struct {
		Value json.RawMessage
		Error *string
	}
	if err := client.decode(w.stored, &stored); err != nil {
		return value, err
	}
	if stored.Error != nil {
		return value, newError(ErrJobFailed, "%s", *stored.Error)
	}
	if stored.Value == nil {
		return value, nil
	}
	return value, client.decode(stored.Value, &value)
}

type waiter struct {
	pushed Pushed
	group  string
	askAt  time.Time
	// Before done is closed, err is what the caller gets if the next read finds no result.
	stored json.RawMessage
	err    error
	done   chan struct{}
}

// results reads the keys of all waiting callers together (rule W14).
type results struct {
	transport *transport
	attempt   sharedAttempt

	mu        sync.Mutex
	waiters   map[*waiter]bool
	hasReader bool
	arrival   chan struct{}
}

func (r *results) add(w *waiter) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.hasReader {
		r.hasReader, r.waiters, r.arrival = true, map[*waiter]bool{}, make(chan struct{}, 1)
		go r.read(r.arrival)
	}
	r.waiters[w] = true
	signal(r.arrival)
}

func (r *results) remove(w *waiter) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.waiters, w)
}

// current returns the callers that still wait. Without any, the reader must end.
func (r *results) current() []*waiter {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.hasReader = len(r.waiters) > 0
	return slices.Collect(maps.Keys(r.waiters))
}

func (r *results) read(arrival <-chan struct{}) {
	pause := readPauseMin
	for waiters := r.current(); len(waiters) > 0; waiters = r.current() {
		for some := range slices.Chunk(waiters, readKeysMax) {
			r.askOutcomes(some)
			r.readKeys(some)
			// Stays below the broker's limit on reads of keys.
			time.Sleep(readPauseMin)
		}
		select {
		case <-arrival:
			pause = readPauseMin
		case <-time.After(pause - readPauseMin):
			pause = min(pause*3/2, readPauseMax)
		}
	}
}

func (r *results) askOutcomes(waiters []*waiter) {
	var due []*waiter
	var entries []any
	for _, w := range waiters {
		if it := w.pushed; it.Queue != "" && it.Partition != "" && time.Now().After(w.askAt) {
			due = append(due, w)
			entries = append(entries, map[string]any{"queue": it.Queue, "partition": it.Partition, "offset": it.Offset, "messageId": it.MessageID, "consumerGroup": w.group})
		}
	}
	if len(due) == 0 {
		return
	}
	var response struct {
		Entries []struct{ Outcome, Error string }
	}
	call := request{path: "/api/v1/outcomes", body: mustEncode(map[string]any{"entries": entries}), isOnce: true, shared: &r.attempt}
	call.accept = into(&response, func() bool { return len(response.Entries) == len(due) })
	_, err := r.transport.call(r.transport.alive, call)
	if err != nil && err.isAboutContent() {
		if len(due) > 1 {
			inHalves(due, r.askOutcomes)
		} else {
			due[0].askAt = time.Now().Add(forever)
		}
		return
	}
	for index, w := range due {
		// The read of the keys reports an outage or a bad token.
		if w.askAt = time.Now().Add(outcomeInterval); err != nil {
			continue
		}
		switch entry := response.Entries[index]; entry.Outcome {
		case "failed":
			w.err = newError(ErrJobFailed, "%s", cmp.Or(entry.Error, "the job has failed"))
		case "cancelled":
			w.err = newError(ErrJobFailed, "the job was cancelled").withCode("cancelled")
		}
	}
}

func (r *results) readKeys(waiters []*waiter) {
	keys := make([]Key, len(waiters))
	for index, w := range waiters {
		keys[index] = resultKey(w.group, w.pushed.MessageID)
	}
	rows, err := r.transport.readKeys(context.Background(), keys, &r.attempt)
	if (errors.Is(err, ErrForbidden) || errors.Is(err, ErrInvalid)) && len(waiters) > 1 {
		inHalves(waiters, r.readKeys)
		return
	}
	if errors.Is(err, ErrUnavailable) {
		return
	}
	for index, w := range waiters {
		switch {
		case err != nil:
			w.err = err
		case *rows[index].Found:
			w.stored, w.err = rows[index].Value, nil
		case w.err == nil:
			continue
		}
		r.remove(w)
		close(w.done)
	}
}

// inHalves follows a refusal, which can concern any one caller of a shared request.
func inHalves(waiters []*waiter, send func([]*waiter)) {
	send(waiters[:len(waiters)/2])
	send(waiters[len(waiters)/2:])
}

// signal wakes the goroutine that reads a channel with a capacity of 1.
func signal(channel chan<- struct{}) {
	select {
	case channel <- struct{}{}:
	default:
	}
}
