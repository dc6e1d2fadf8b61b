package queen_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

var errLost = errors.New("the response is lost")

// An exchange is a request that has reached a relay.
type exchange struct {
	*http.Request
	body []byte
}

// pass sends the request to the broker.
func (e exchange) pass() (*http.Response, error) { return e.passWith(e.body) }

func (e exchange) passWith(body []byte) (*http.Response, error) {
	r := e.Clone(e.Context())
	r.Body, r.GetBody, r.ContentLength = io.NopCloser(bytes.NewReader(body)), nil, int64(len(body))
	return http.DefaultTransport.RoundTrip(r)
}

// lose lets the broker carry out the request, and drops the response.
func (e exchange) lose() (*http.Response, error) {
	if response, err := e.pass(); err == nil {
		io.Copy(io.Discard, response.Body)
		response.Body.Close()
	}
	return nil, errLost
}

func respond(status int, body string) (*http.Response, error) {
	recorder := httptest.NewRecorder()
	recorder.WriteHeader(status)
	recorder.WriteString(body)
	return recorder.Result(), nil
}

type action func(exchange) (*http.Response, error)

type step struct {
	route string
	action
}

// A relay is a client whose requests and log a test can see, and whose requests it can divert.
type relay struct {
	*queen.Client
	t     *testing.T
	ctx   context.Context
	queue string

	mu     sync.Mutex
	script []step
	passed []exchange
	log    strings.Builder
}

func newRelay(t *testing.T, options queen.Options, script ...step) *relay {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	r := &relay{t: t, ctx: ctx, queue: rand.Text(), script: script}
	options.Transport, options.Logger, options.Timeout = r, slog.New(slog.NewTextHandler(r, nil)), time.Minute
	var err error
	r.Client, err = queen.New([]string{url}, options)
	ok(t, err)
	t.Cleanup(func() { ok(t, r.Close(ctx)); cancel() })
	ok(t, r.Configure(ctx, r.queue, nil))
	return r
}

func (r *relay) RoundTrip(request *http.Request) (*http.Response, error) {
	e, act := exchange{Request: request}, action(exchange.pass)
	if request.Body != nil {
		e.body, _ = io.ReadAll(request.Body)
	}
	r.mu.Lock()
	r.passed = append(r.passed, e)
	if at := slices.IndexFunc(r.script, func(it step) bool { return strings.Contains(e.URL.Path, it.route) }); at >= 0 {
		act = r.script[at].action
		r.script = slices.Delete(r.script, at, at+1)
	}
	r.mu.Unlock()
	return act(e)
}

func (r *relay) Write(line []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.log.Write(line)
}

func (r *relay) hasLogged(text string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Contains(r.log.String(), text)
}

// next applies an action to the next request whose path contains route.
func (r *relay) next(route string, act action) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.script = append(r.script, step{route, act})
}

func (r *relay) seen(route string) []exchange {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(r.passed), func(it exchange) bool { return !strings.Contains(it.URL.Path, route) })
}

// hold makes the next request of a route wait, until the test sends an action for it or ends.
// isHeld reports whether that request has arrived.
func (r *relay) hold(route string) (gate chan<- action, isHeld func() bool) {
	actions := make(chan action, 1)
	var hasArrived atomic.Bool
	r.next(route, func(e exchange) (*http.Response, error) {
		hasArrived.Store(true)
		select {
		case act := <-actions:
			return act(e)
		case <-r.t.Context().Done():
			return e.pass()
		}
	})
	return actions, hasArrived.Load
}

func (r *relay) until(what string, isMet func() bool) {
	r.t.Helper()
	for ; !isMet(); time.Sleep(time.Millisecond) {
		if r.ctx.Err() != nil {
			r.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// start runs a call in the background, and returns the function that waits for its error.
func start(call func() error) func() error {
	result := sync.OnceValue(call)
	go result()
	return result
}
