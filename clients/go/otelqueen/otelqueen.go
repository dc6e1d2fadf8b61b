// Package otelqueen continues an OpenTelemetry trace from a push to its handler.
package otelqueen

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	queen "queen.invalid/queen.git/clients/go"
	"queen.invalid/queen.git/clients/go/internal/bridge"
)

// Middleware uses the global tracer provider and propagator. A push runs in a producer span, every message gets the
// current context in its headers, and a handler runs in a consumer span whose parent is that context.
func Middleware() queen.Middleware {
	return queen.Middleware{Prepare: prepare, Push: push, Handle: handle}
}

func prepare(ctx context.Context, message *queen.Message) error {
	if _, isOwn := message.Headers["traceparent"]; isOwn || ctx.Value(bridge.Recurring{}) != nil {
		return nil
	}
	carrier := propagation.MapCarrier{}
	otel.GetTextMapPropagator().Inject(ctx, carrier)
	for name, value := range carrier {
		name = strings.ToLower(name)
		message.Headers[name] = cmp.Or(message.Headers[name], value)
	}
	return nil
}

func push(ctx context.Context, message queen.Message, next func(context.Context) error) error {
	var known []attribute.KeyValue
	if message.Partition != "" {
		known = append(known, attribute.String("messaging.destination.partition.id", message.Partition))
	}
	if message.ID != "" {
		known = append(known, attribute.String("messaging.message.id", message.ID))
	}
	return inSpan(ctx, "send", message.Queue, message.Headers["kind"], trace.SpanKindProducer, next, known...)
}

func handle(ctx context.Context, job *queen.Delivery, next func(context.Context) error) error {
	// The span of the code that runs the worker is not the job's parent.
	ctx = trace.ContextWithSpanContext(ctx, trace.SpanContext{})
	ctx = otel.GetTextMapPropagator().Extract(ctx, propagation.MapCarrier(job.Headers))
	return inSpan(ctx, "process", job.Queue, job.Kind(), trace.SpanKindConsumer, next,
		attribute.String("messaging.destination.partition.id", job.Partition),
		attribute.String("messaging.message.id", job.ID),
		attribute.String("messaging.consumer.group.name", job.Group),
		attribute.Int("messaging.queen.attempt", job.Attempt),
	)
}

func inSpan(ctx context.Context, operation, queue, jobKind string, kind trace.SpanKind, next func(context.Context) error, more ...attribute.KeyValue) error {
	if jobKind != "" {
		more = append(more, attribute.String("queen.job.kind", jobKind))
	}
	ctx, span := otel.Tracer("queen-client").Start(ctx, operation+" "+queue, trace.WithSpanKind(kind), trace.WithAttributes(append(more,
		attribute.String("messaging.system", "queen"),
		attribute.String("messaging.operation.name", operation),
		attribute.String("messaging.operation.type", operation),
		attribute.String("messaging.destination.name", queue),
	)...))
	defer span.End()
	err := next(ctx)
	if err != nil && !queen.IsRetry(err) {
		span.RecordError(err)
		span.SetAttributes(attribute.String("error.type", errorType(err)))
		span.SetStatus(codes.Error, err.Error())
	}
	return err
}

// errorType names the class of a failure. It skips the wrappers of [fmt.Errorf], whose type is the same for all.
func errorType(err error) string {
	if named, ok := err.(interface{ ErrorType() string }); ok {
		return named.ErrorType()
	}
	name := fmt.Sprintf("%T", err)
	if inner := errors.Unwrap(err); inner != nil && strings.HasPrefix(name, "*fmt.") {
		return errorType(inner)
	}
	return name
}
