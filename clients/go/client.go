// Package queen is a client for the Queen message broker.
//
// A [Client] pushes messages in shared requests, fails over between nodes, and repeats every write safely.
// A [Worker] runs a handler for each message, in order within each partition.
//
// Comments that name a rule, such as W4, refer to docs/internals/client-libraries.md in the broker's repository.
package queen

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"queen.invalid/queen.git/clients/go/internal/exact"
)

// Options configure a [Client]. A zero field selects its default.
type Options struct {
	// Token returns the bearer token. It is called for the first request, and again after a 401.
	Token func(context.Context) (string, error)
	// Timeout limits one attempt. The default is 10 seconds.
	Timeout time.Duration
	// Deadline limits a call, with its repetitions and its time in the buffer. The default is one minute.
	Deadline time.Duration
	// BatchSize is the most pushes, jobs, acks or transactions in one request. The default is 1,000, and 1 turns batching off.
	BatchSize int
	// BufferSize and BufferBytes limit the pushes that have no result yet, and separately the enqueues.
	// The defaults are 10,000 and 16 MiB.
	BufferSize, BufferBytes int
	// TLS configures the default transport, as for a private CA. It excludes Transport.
	TLS *tls.Config
	// Transport sends the requests. The default is like [http.DefaultTransport], with more idle connections.
	Transport http.RoundTripper
	// Logger receives the broker's warnings, and the failures that a worker survives. The default is [slog.Default].
	Logger *slog.Logger
	// Middleware surrounds pushes and handlers, the outermost first.
	Middleware []Middleware
	// UseNumber decodes every number in an interface value as a [json.Number]. By default only an
	// integer from 2^53 is one, and the others are float64. It applies to payloads, Get,
	// Result and Do.
	UseNumber bool
}

// Middleware is code around pushes and handlers. Any of its functions may be nil.
type Middleware struct {
	// Prepare changes or refuses a message just before it is encoded. It also sees those of transactions, timers and
	// jobs. Headers is a copy, and is not nil. A job of a kind has the Key and the Partition that its kind gives, and
	// Spread if it has no partition. The broker derives the whole name.
	Prepare func(ctx context.Context, message *Message) error
	// Push surrounds [Client.Push] and [Kind.Enqueue] until the message is durable. It cannot hide an error of next.
	Push func(ctx context.Context, message Message, next func(context.Context) error) error
	// Handle surrounds a handler. A run that fails loses its writes, and the job fails unless a later run succeeds.
	// For a batch it sees only the first job.
	Handle func(ctx context.Context, job *Delivery, next func(context.Context) error) error
}

// A Client is a connection to one broker or cluster. Share it between goroutines, so that their calls share requests.
type Client struct {
	options   Options
	transport *transport
	// producer sends plain messages, and enqueuer the jobs of kinds.
	producer, enqueuer *producer
	committer          *committer
	acks               *ackPool
	results            results
	jobWaits           jobWaits
	version            clusterVersion
	// acquisitions has a channel for each request for a lock, which is closed at its end.
	acquisitions sync.Map
	// consumers has the running workers as its keys.
	consumers sync.Map
	watching  sync.Once

	// closing is cancelled when Close is called, which stops the workers.
	closing    context.Context
	beginClose context.CancelFunc
	mu         sync.Mutex
	workers    sync.WaitGroup
}

// New returns a client of the nodes at urls. It connects with its first call.
func New(urls []string, options Options) (*Client, error) {
	if options.TLS != nil && options.Transport != nil {
		return nil, invalid("give either TLS or Transport")
	}
	if min(options.Timeout, options.Deadline) < 0 || min(options.BatchSize, options.BufferSize, options.BufferBytes) < 0 {
		return nil, invalid("an option is negative")
	}
	options.Timeout = cmp.Or(options.Timeout, 10*time.Second)
	options.Deadline = cmp.Or(options.Deadline, time.Minute)
	options.BatchSize = cmp.Or(options.BatchSize, 1000)
	options.BufferSize = cmp.Or(options.BufferSize, 10_000)
	options.BufferBytes = cmp.Or(options.BufferBytes, 16<<20)
	options.Logger = cmp.Or(options.Logger, slog.Default())
	transport, err := newTransport(urls, options)
	if err != nil {
		return nil, err
	}
	client := &Client{options: options, transport: transport, committer: newCommitter(transport)}
	client.producer, client.enqueuer = newProducer(transport, pushRoute), newProducer(transport, enqueueRoute)
	client.jobWaits.transport, client.version.turn = transport, make(chan struct{}, 1)
	client.acks, client.results.transport = newAckPool(transport), transport
	client.closing, client.beginClose = context.WithCancel(context.Background())
	return client, nil
}

// Close stops the client's workers gracefully, waits for the buffered pushes and jobs, and closes the connections.
// If ctx ends first, it returns that error, and the work continues. A handler must not wait for it.
// It returns an error if a submitted push has failed, and neither [Receipt.Wait] nor [Client.Flush]
// has reported that.
func (c *Client) Close(ctx context.Context) error {
	c.mu.Lock()
	c.beginClose()
	c.mu.Unlock()
	done := make(chan struct{})
	go func() {
		defer close(done)
		// Running handlers may still push.
		c.workers.Wait()
		c.producer.close()
		c.enqueuer.close()
		c.awaitAcquisitions()
		c.transport.close()
	}()
	select {
	case <-done:
		return joinErrors(c.producer.unread.take(), c.enqueuer.unread.take())
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Configure creates a queue, or changes the given options of it. They have the names of the HTTP API.
// The preset "jobs" makes spread jobs independent, and shares the workers' time between their keys.
// An unknown option is invalid, and so is a retention without retentionEnabled.
func (c *Client) Configure(ctx context.Context, queue string, options map[string]any) error {
	if options == nil {
		options = map[string]any{}
	}
	if err := c.checkQueueOptions(ctx, queue, options); err != nil {
		return err
	}
	var response struct{ Configured json.RawMessage }
	body := map[string]any{"queue": queue, "options": options}
	return c.transport.post(ctx, "/api/v1/configure", body, &response, func() bool { return response.Configured != nil })
}

// Do calls any route that responds with JSON. The path, such as /api/v1/resources/queues, includes the query.
// body and response may be nil. After an attempt with an unknown outcome, only a GET is repeated.
func (c *Client) Do(ctx context.Context, method, path string, body, response any) error {
	if !strings.HasPrefix(path, "/") {
		return invalid("the path %q must start with a slash", path)
	}
	var raw json.RawMessage
	call := request{method: method, path: path, isUnsafe: method != http.MethodGet}
	call.accept = func(text []byte) bool {
		if response != nil {
			raw = bytes.Clone(text)
		}
		return len(text) == 0 || json.Valid(text)
	}
	var err error
	if body != nil {
		if call.body, err = encode(body); err != nil {
			return err
		}
	}
	if _, err = c.transport.send(ctx, call); err != nil || len(raw) == 0 {
		return err
	}
	return c.unmarshal(raw, response)
}

// unmarshal decodes one JSON value for the application.
func (c *Client) unmarshal(text []byte, value any) error {
	if !c.options.UseNumber {
		return exact.Unmarshal(text, value)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	return decoder.Decode(value)
}
