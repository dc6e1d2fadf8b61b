package queen_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

const txBatch = "/transaction/batch"

func (r *relay) key(name string) queen.Key {
	return queen.Key{Namespace: "test", Name: r.queue + "/" + name}
}

func (r *relay) put(ctx context.Context, name string, value any) func() error {
	return func() error { return second(r.Put(ctx, r.key(name), value, time.Hour)) }
}

// incr adds 1, and expects a sum.
func (r *relay) incr(name string, expected int64) func() error {
	return func() error {
		sum, err := r.Incr(r.ctx, r.key(name), 1, time.Hour)
		if err == nil && sum != expected {
			return fmt.Errorf("the counter %s is %d instead of %d", name, sum, expected)
		}
		return err
	}
}

// occupy holds two transactions, so that later ones wait. resume lets the first continue.
func (r *relay) occupy() (resume func()) {
	var gates []chan<- action
	for _, name := range []string{"first", "second"} {
		gate, isHeld := r.hold("/transaction")
		gates = append(gates, gate)
		go r.put(r.ctx, name, nil)()
		r.until("a lone transaction", isHeld)
	}
	return func() { gates[0] <- exchange.pass }
}

// enqueue starts calls that have to wait, in order.
func (r *relay) enqueue(calls ...func() error) (results []func() error) {
	for _, call := range calls {
		before := queen.WaitingTransactions(r.Client)
		results = append(results, start(call))
		r.until("a waiting transaction", func() bool { return queen.WaitingTransactions(r.Client) > before })
	}
	return results
}

func allOK(t *testing.T, results []func() error) {
	t.Helper()
	for _, result := range results {
		ok(t, result())
	}
}

// transactions returns the bodies of the transactions in a request.
func (e exchange) transactions() []json.RawMessage {
	var batch struct{ Transactions []json.RawMessage }
	if json.Unmarshal(e.body, &batch); batch.Transactions == nil {
		return []json.RawMessage{e.body}
	}
	return batch.Transactions
}

// expectSizes compares the numbers of transactions in the requests so far.
func (r *relay) expectSizes(expected ...int) {
	r.t.Helper()
	var sizes []int
	for _, it := range r.seen("/transaction") {
		sizes = append(sizes, len(it.transactions()))
	}
	if !slices.Equal(sizes, expected) {
		r.t.Errorf("the requests had %v transactions instead of %v", sizes, expected)
	}
}

func TestCallsForOneKeyShareRequestsInOrder(t *testing.T) {
	r := newRelay(t, queen.Options{})
	gate, isHeld := r.hold("/transaction")
	results := []func() error{start(r.incr("hot", 1))}
	r.until("the first call", isHeld)
	for n := range int64(300) {
		results = append(results, r.enqueue(r.incr("hot", n+2))...)
	}
	ok(t, r.incr("other", 1)())
	gate <- exchange.pass
	allOK(t, results)
	r.expectSizes(1, 1, 256, 44)
}

func TestABatchSizeOfOneSharesNoTransaction(t *testing.T) {
	r := newRelay(t, queen.Options{BatchSize: 1})
	resume := r.occupy()
	ok(t, r.incr("other", 1)())
	results := r.enqueue(r.put(r.ctx, "first", 1), r.put(r.ctx, "first", 2))
	resume()
	allOK(t, results)
	r.expectSizes(1, 1, 1, 1, 1)
}

func TestAGuardedCommitWaitsForNoOther(t *testing.T) {
	r := newRelay(t, queen.Options{})
	r.occupy()
	lock, err := r.Lock(r.ctx, r.queue, queen.LockOptions{TTL: time.Hour})
	tx := r.Begin()
	ok(t, errors.Join(err, tx.Guard(lock), tx.Delete(r.key("k")), r.Commit(r.ctx, tx)))
}

func TestASharedTransactionFailsAsItWouldAlone(t *testing.T) {
	r := newRelay(t, queen.Options{})
	message := queen.Message{Queue: r.queue, ID: "taken"}
	ok(t, errors.Join(r.put(r.ctx, "text", "text")(), second(r.Push(r.ctx, message))))
	failing := []func() error{
		func() error { return second(r.PutIf(r.ctx, r.key("text"), 1, time.Hour, 0)) },
		r.incr("text", 0),
		r.put(r.ctx, strings.Repeat("k", 5000), 1),
		r.put(r.ctx, "large", strings.Repeat("v", 500_000)),
		func() error { return r.Schedule(r.ctx, "k", queen.Cron("never", "UTC"), message) },
		func() error { tx := r.Begin(); tx.Push(r.ctx, message); return r.Commit(r.ctx, tx) },
	}
	var alone []error
	for _, call := range failing {
		alone = append(alone, call())
	}
	resume := r.occupy()
	results := r.enqueue(append(failing, r.incr("good", 1))...)
	resume()
	for index, expected := range append(alone, nil) {
		if err := results[index](); !reflect.DeepEqual(err, expected) || (err == nil) != (index == len(alone)) {
			t.Errorf("call %d returned %#v, and alone %#v", index, err, expected)
		}
	}
	r.expectSizes(1, 1, 1, 1, 1, 1, 1, 1, 1, 7)
}

func TestEveryAttemptOfATransactionHasTheSameBytes(t *testing.T) {
	for _, status := range []int{400, 403, 404, 413} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			r := newRelay(t, queen.Options{})
			resume := r.occupy()
			r.next(txBatch, exchange.lose)
			r.next(txBatch, func(exchange) (*http.Response, error) { return respond(status, `{"error":"no"}`) })
			results := r.enqueue(r.incr("a", 1), r.incr("b", 1), r.incr("a", 2))
			resume()
			allOK(t, results)
			r.expectSizes(1, 1, 3, 3, 1, 1, 1)
			seen := r.seen("/transaction")
			for index, body := range seen[2].transactions() {
				if !bytes.Equal(body, seen[3].transactions()[index]) || !bytes.Equal(body, seen[4+index].body) {
					t.Errorf("transaction %d has changed", index)
				}
			}
		})
	}
}

func TestATransientElementIsRepeatedBeforeLaterCalls(t *testing.T) {
	r := newRelay(t, queen.Options{})
	resume := r.occupy()
	gate, isHeld := r.hold(txBatch)
	results := r.enqueue(r.incr("a", 1), r.incr("b", 1))
	resume()
	r.until("the shared request", isHeld)
	results = append(results, r.enqueue(r.incr("a", 2))...)
	gate <- func(e exchange) (*http.Response, error) {
		response, err := e.passWith(fmt.Appendf(nil, `{"transactions":[%s]}`, e.transactions()[1]))
		if err != nil {
			return nil, err
		}
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return respond(200, `[{"status":503,"body":{"error":"no leader"}},`+string(text[1:]))
	}
	allOK(t, results)
	r.expectSizes(1, 1, 2, 1, 1)
}

func expectEnded(t *testing.T, err, cause error, isUncertain bool) {
	t.Helper()
	var failure *queen.Error
	if !errors.As(err, &failure) || !errors.Is(err, queen.ErrUnavailable) || !errors.Is(err, cause) || failure.MayHaveTakenEffect != isUncertain {
		t.Errorf("the error is %#v", err)
	}
}

func TestACallerLeavesASharedRequestAlone(t *testing.T) {
	for _, cause := range []error{context.Canceled, context.DeadlineExceeded} {
		t.Run(cause.Error(), func(t *testing.T) {
			r := newRelay(t, queen.Options{})
			resume := r.occupy()
			gate, isHeld := r.hold(txBatch)
			early, late := newEnding(cause), newEnding(cause)
			results := r.enqueue(r.put(early, "early", 1), r.put(late, "late", 1), r.incr("a", 1), r.incr("b", 1))
			close(early.done)
			expectEnded(t, results[0](), cause, false)
			resume()
			r.until("the shared request", isHeld)
			close(late.done)
			expectEnded(t, results[1](), cause, true)
			gate <- exchange.lose
			allOK(t, results[2:])
			r.expectSizes(1, 1, 3, 2)
		})
	}
}

func TestAnAbandonedAttemptKeepsItsKey(t *testing.T) {
	r := newRelay(t, queen.Options{})
	gate, isHeld := r.hold("/transaction")
	ctx := newEnding(context.Canceled)
	abandoned := start(r.put(ctx, "k", 10))
	r.until("the first call", isHeld)
	close(ctx.done)
	expectEnded(t, abandoned(), context.Canceled, true)
	results := r.enqueue(r.incr("k", 11))
	gate <- exchange.pass
	allOK(t, results)
}

func TestATransactionIsWithdrawnWhileItsTokenIsFetched(t *testing.T) {
	t.Parallel()
	ctx, left := newEnding(context.Canceled), make(chan struct{})
	client, err := queen.New([]string{url}, queen.Options{Token: func(context.Context) (string, error) {
		close(ctx.done)
		<-left
		return "token", nil
	}})
	ok(t, err)
	key := queen.Key{Namespace: "test", Name: t.Name() + time.Now().String()}
	expectEnded(t, second(client.Incr(ctx, key, 10, time.Hour)), context.Canceled, false)
	close(left)
	if sum, err := client.Incr(t.Context(), key, 1, time.Hour); sum != 1 {
		t.Errorf("the counter is %d: %v", sum, err)
	}
	ok(t, client.Close(t.Context()))
}

func TestATransactionEndsAtTheClientsDeadline(t *testing.T) {
	t.Parallel()
	hang := func(r *http.Request) (*http.Response, error) { <-t.Context().Done(); return nil, errLost }
	client, err := queen.New([]string{url}, queen.Options{Transport: roundTrip(hang), Deadline: 50 * time.Millisecond})
	ok(t, err)
	expectEnded(t, second(client.Delete(t.Context(), queen.Key{Namespace: "n", Name: "k"})), queen.ErrUnavailable, false)
	ok(t, client.Close(t.Context()))
}
