package queen_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

func TestAWaitingCallEndsAtItsDeadlineWithTheBrokersReason(t *testing.T) {
	t.Parallel()
	refuse := func(r *http.Request) (*http.Response, error) {
		return respond(http.StatusServiceUnavailable, `{"error":"no key","raft":{"kinds":15}}`)
	}
	client, err := queen.New([]string{url}, queen.Options{Transport: roundTrip(refuse), Deadline: 2 * time.Second})
	ok(t, err)
	message := queen.Message{Queue: "q"}
	later := start(func() error { return second(client.PushLater(t.Context(), queen.After(0), message)) })
	for _, err := range []error{second(client.Push(t.Context(), message)), later()} {
		if failure := new(queen.Error); !errors.As(err, &failure) || !failure.MayHaveTakenEffect || !strings.Contains(err.Error(), "no key") {
			t.Errorf("the error is %v", err)
		}
	}
	ok(t, client.Close(t.Context()))
}

func TestTheRefusalOfAQueueClosesNoURL(t *testing.T) {
	r := newRelay(t, queen.Options{Deadline: 30 * time.Second})
	r.next("/push", func(exchange) (*http.Response, error) {
		response, err := respond(http.StatusServiceUnavailable, `{"error":"no key","code":"retry"}`)
		response.Header.Set("Retry-After", "3600")
		return response, err
	})
	push(r.ctx, t, r.Client, r.queue, 1)
	push(r.ctx, t, r.Client, r.queue, 2)
	expect(t, len(r.seen("/push")), 3)
}

func TestTheCallsOfManyJobsHaveBoundedConnections(t *testing.T) {
	const jobs = 300
	var open, excess atomic.Int64
	count := func(r *http.Request) (*http.Response, error) {
		if open.Add(1) > 150 {
			excess.Add(1)
		}
		defer open.Add(-1)
		return http.DefaultTransport.RoundTrip(r)
	}
	client, queue, ctx := connect(t, queen.Options{Transport: roundTrip(count), Timeout: time.Minute})
	for n := range jobs {
		ok(t, second(client.Submit(ctx, queen.Message{Queue: queue, Partition: fmt.Sprint(n), Data: n})))
	}
	working, stop := context.WithCancel(ctx)
	var started sync.WaitGroup
	started.Add(jobs)
	handle := func(ctx context.Context, job *queen.Job[int]) error {
		started.Done()
		started.Wait()
		stop()
		ok(t, errors.Join(job.Progress(1), second(job.LastCheckpoint(ctx, new(int))), job.Checkpoint(ctx, 1)))
		client.Trace(ctx, job.Delivery, "step", nil)
		return nil
	}
	ok(t, queen.NewWorker(client, queue, "g", handle, queen.WorkerOptions{Concurrency: jobs, Lease: time.Hour}).Run(working))
	expect(t, excess.Load(), 0)
}

func TestDeadLettersComeOldestFirstAcrossCutPages(t *testing.T) {
	// As the broker lists them: the newest first, and not by offset within one time.
	var rows []queen.FailedMessage
	epoch := time.Date(2027, 1, 8, 10, 0, 0, 0, time.UTC)
	for n := range int64(60) {
		at := epoch.Add(time.Duration(n) * time.Microsecond)
		if n >= 20 && n <= 45 {
			at = epoch.Add(25 * time.Microsecond)
		}
		rows = append(rows, queen.FailedMessage{LetterID: fmt.Sprint(n), Offset: n, FailedAt: at})
	}
	slices.SortStableFunc(rows, func(a, b queen.FailedMessage) int { return b.FailedAt.Compare(a.FailedAt) })
	list := func(r *http.Request) (*http.Response, error) {
		query := r.URL.Query()
		from, _ := time.Parse(time.RFC3339, query.Get("from"))
		to, _ := time.Parse(time.RFC3339, query.Get("to"))
		offset, _ := strconv.Atoi(query.Get("offset"))
		matches := slices.DeleteFunc(slices.Clone(rows), func(it queen.FailedMessage) bool {
			return it.FailedAt.Before(from) || (!to.IsZero() && !it.FailedAt.Before(to))
		})
		body, err := json.Marshal(map[string]any{"total": len(matches), "messages": matches[min(offset, len(matches)):min(offset+7, len(matches))]})
		ok(t, err)
		return respond(http.StatusOK, string(body))
	}
	client, err := queen.New([]string{url}, queen.Options{Transport: roundTrip(list)})
	ok(t, err)
	next := int64(0)
	for letter, err := range client.AllDeadLetters(t.Context(), queen.DeadLetterFilter{Queue: "q"}) {
		ok(t, err)
		expect(t, letter.Offset, next)
		// Every other one is replayed and fails again, and someone else deletes the last.
		if next++; next%2 == 0 {
			rows = slices.DeleteFunc(rows, func(it queen.FailedMessage) bool { return it.LetterID == letter.LetterID || it.Offset == 59 })
			rows = slices.Insert(rows, 0, queen.FailedMessage{LetterID: "again", Offset: 99, FailedAt: epoch.Add(time.Hour)})
		}
	}
	expect(t, next, 59)
}
