// Command driver is the driver for the conformance suite. Its protocol is in docs/internals/library-suite.md.
package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	sdk "go.opentelemetry.io/otel/sdk/trace"

	queen "queen.invalid/queen.git/clients/go"
	"queen.invalid/queen.git/clients/go/otelqueen"
)

type fields = map[string]any

var (
	given struct {
		URLs                                  []string
		Queue, Group, TokenFile, Style, Where string
		Kinds, SkipKinds, MoreQueues          []string
		KindTimeLimitsMs                      map[string]int
		CAFile                                string
		NamesStart                            bool
		TimeoutMs, DeadlineMs, TimeLimitMs    int
		LeaseSeconds, ResultTTLSeconds        int
		BufferSize, Concurrency, Prefetch     int
		PollMs, StopTimeoutMs                 int
		Batching                              *bool
		Middleware, Tracing                   bool
	}
	client *queen.Client
	lock   atomic.Pointer[queen.Lock]
	output sync.Mutex
)

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func emit(event string, more fields) {
	output.Lock()
	defer output.Unlock()
	more["event"], more["at"] = event, time.Now().UnixMilli()
	must(json.NewEncoder(os.Stdout).Encode(more))
}

func describe(err error) fields {
	described := fields{"type": "other", "message": err.Error()}
	for name, kind := range map[string]error{
		"unauthorized": queen.ErrUnauthorized, "forbidden": queen.ErrForbidden, "invalid": queen.ErrInvalid,
		"notFound": queen.ErrNotFound, "conflict": queen.ErrConflict, "full": queen.ErrFull,
		"unavailable": queen.ErrUnavailable, "jobFailed": queen.ErrJobFailed,
	} {
		if errors.Is(err, kind) {
			described["type"] = name
		}
	}
	if failure := new(queen.Error); errors.As(err, &failure) {
		described["uncertain"], described["id"] = failure.MayHaveTakenEffect, failure.ID
		if failure.Code != "" {
			described["code"] = failure.Code
		}
		if errors.Is(err, context.DeadlineExceeded) && !failure.MayHaveTakenEffect {
			described["type"] = "withdrawn"
		}
	}
	return described
}

type spans struct{}

func (spans) Shutdown(context.Context) error { return nil }

func (spans) ExportSpans(_ context.Context, all []sdk.ReadOnlySpan) error {
	for _, span := range all {
		shown := fields{"name": span.Name(), "kind": span.SpanKind().String(), "isError": span.Status().Code == codes.Error}
		shown["span"], shown["parent"] = span.SpanContext().SpanID(), span.Parent().SpanID()
		for _, attribute := range span.Attributes() {
			switch attribute.Key {
			case "messaging.queen.attempt":
				shown["attempt"] = attribute.Value.AsInt64()
			case "messaging.operation.name":
				shown["operation"] = attribute.Value.AsString()
			case "error.type":
				shown["errorType"] = attribute.Value.AsString()
			}
		}
		emit("span", shown)
	}
	return nil
}

func connect() (*queen.Client, error) {
	options := queen.Options{Timeout: time.Duration(given.TimeoutMs) * time.Millisecond, Deadline: time.Duration(given.DeadlineMs) * time.Millisecond, BufferSize: given.BufferSize}
	if given.TokenFile != "" {
		options.Token = func(context.Context) (string, error) {
			text, err := os.ReadFile(given.TokenFile)
			return string(text), err
		}
	}
	if given.CAFile != "" {
		pem, err := os.ReadFile(given.CAFile)
		must(err)
		options.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		options.TLS.RootCAs.AppendCertsFromPEM(pem)
	}
	if given.Batching != nil && !*given.Batching {
		options.BatchSize = 1
	}
	if given.Middleware {
		options.Middleware = append(options.Middleware, forgiving)
	}
	if given.Tracing {
		otel.SetTextMapPropagator(propagation.TraceContext{})
		otel.SetTracerProvider(sdk.NewTracerProvider(sdk.WithSyncer(spans{})))
		options.Middleware = append(options.Middleware, otelqueen.Middleware())
	}
	return queen.New(given.URLs, options)
}

func work(ctx context.Context) {
	options := queen.WorkerOptions{
		Concurrency: given.Concurrency, Prefetch: given.Prefetch, Lease: time.Duration(given.LeaseSeconds) * time.Second,
		PipelineAcks: given.Style == "pipelined", Where: given.Where, StartAtOldest: given.NamesStart,
		PollTimeout: time.Duration(given.PollMs) * time.Millisecond, StopTimeout: time.Duration(given.StopTimeoutMs) * time.Millisecond,
		TimeLimit: time.Duration(given.TimeLimitMs) * time.Millisecond, ResultTTL: time.Duration(given.ResultTTLSeconds) * time.Second,
	}
	one := func(ctx context.Context, job *queen.Job[orders]) error { return handle(ctx, []*queen.Job[orders]{job}) }
	worker := queen.NewWorker(client, given.Queue, given.Group, one, options)
	if given.Style == "batch" {
		worker = queen.NewBatchWorker(client, given.Queue, given.Group, handle, options)
	}
	if len(given.Kinds) > 0 {
		worker = kindWorker(options)
	}
	var running sync.WaitGroup
	run := func(worker *queen.Worker) {
		start(&running, func() {
			if err := worker.Run(ctx); err != nil {
				emit("workerError", describe(err))
				os.Exit(1)
			}
		})
	}
	run(worker)
	for _, queue := range given.MoreQueues {
		run(queen.NewWorker(client, queue, given.Group, one, options))
	}
	running.Wait()
}

func main() {
	must(json.Unmarshal([]byte(os.Args[1]), &given))
	given.Group = cmp.Or(given.Group, "workers")
	var err error
	client, err = connect()
	must(err)
	working, stop := context.WithCancel(context.Background())
	var worker, pushes sync.WaitGroup
	if given.Concurrency > 0 {
		start(&worker, func() { work(working) })
	}
	obey(&pushes)
	stop()
	emit("closing", fields{})
	worker.Wait()
	emit("stopped", fields{})
	if err := client.Close(context.Background()); err != nil {
		emit("unread", describe(err))
	}
	pushes.Wait()
}

func start(group *sync.WaitGroup, work func()) {
	group.Add(1)
	go func() {
		defer group.Done()
		work()
	}()
}
