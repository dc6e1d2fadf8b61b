package queen_test

import (
	"context"
	"net/http"
	"testing"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

func TestOnlyAFirstRejectionWarnsOfARedelivery(t *testing.T) {
	// These end the lease by an attempt that the client does not know of.
	rejected := func(e exchange) (*http.Response, error) { e.lose(); return e.pass() }
	throttled := func(e exchange) (*http.Response, error) { e.lose(); return respond(429, `{"error":"busy"}`) }
	for _, route := range []string{"/ack", "/transaction"} {
		for name, first := range map[string]action{"lost": exchange.lose, "rejected": rejected, "throttled": throttled} {
			t.Run(route[1:]+" "+name, func(t *testing.T) {
				r := newRelay(t, queen.Options{})
				push(r.ctx, t, r.Client, r.queue, nil)
				r.next(route, first)
				working, stop := context.WithCancel(r.ctx)
				ok(t, queen.NewWorker(r.Client, r.queue, "g", func(_ context.Context, job *queen.Job[any]) error {
					if stop(); route == "/ack" {
						// The broker accepts a repeated completion.
						return queen.Retry(time.Hour)
					}
					return job.Incr(queen.Key{Namespace: "test", Name: r.queue}, 1, time.Hour)
				}, queen.WorkerOptions{}).Run(working))
				if r.hasLogged("may be delivered again") == (name == "lost") {
					t.Errorf("the log is:\n%s", &r.log)
				}
			})
		}
	}
}
