// Carries an OpenTelemetry context in message headers, if the application has installed `@opentelemetry/api`.

import type { Context, Span } from "@opentelemetry/api";
import { describe, isError, isOutcome, Retry } from "./errors.js";
import modules from "./modules.cjs";

/** Loaded synchronously, because a push takes its place in the buffer before it returns. */
const api = modules.openTelemetry();

export function isTraced(tracing: boolean): boolean {
  return tracing && api !== undefined;
}

/** Adds the current context to headers. Headers of the caller take precedence. */
export function withTraceContext(headers: Record<string, string> | undefined): Record<string, string> | undefined {
  if (!api) return headers;
  const context: Record<string, string> = {};
  api.propagation.inject(api.context.active(), context, {
    set: (carrier: typeof context, name, value) => (carrier[name.toLowerCase()] = value),
  });
  return Object.keys(context).length === 0 ? headers : { ...context, ...headers };
}

interface Place {
  queue: string;
  partition: string;
  transactionId: string;
  headers?: Readonly<Record<string, string>>;
}

interface Delivery extends Place {
  group: string;
  attempt: number;
  headers: Readonly<Record<string, string>>;
}

function attributesOf(operation: string, { queue, partition, transactionId, headers }: Place) {
  return {
    "messaging.system": "queen",
    "messaging.operation.name": operation,
    "messaging.operation.type": operation,
    "messaging.destination.name": queue,
    "messaging.destination.partition.id": partition || undefined,
    "messaging.message.id": transactionId,
    "queen.job.kind": headers?.kind,
  };
}

/** Calls `push` at once, in a producer span that lasts until the message is durable. */
export function inProducerSpan<T>(message: Place, push: () => T): T | Promise<Awaited<T>> {
  if (!api) return push();
  const options = { kind: api.SpanKind.PRODUCER, attributes: attributesOf("send", message) };
  return api.trace.getTracer("queen-client").startActiveSpan(`send ${message.queue}`, options, (span) => (span.isRecording() ? ending(span, push) : push()));
}

/** Runs a handler in a consumer span whose parent is the context in the message's headers. */
export function inConsumerSpan(job: Delivery, handle: () => Promise<unknown>): Promise<unknown> {
  if (!api) return handle();
  const attributes = { ...attributesOf("process", job), "messaging.consumer.group.name": job.group, "messaging.queen.attempt": job.attempt };
  const parent = api.propagation.extract(api.ROOT_CONTEXT, job.headers);
  const options = { kind: api.SpanKind.CONSUMER, attributes };
  return api.trace.getTracer("queen-client").startActiveSpan(`process ${job.queue}`, options, parent, (span) => ending(span, handle));
}

async function ending<T>(span: Span, work: () => T): Promise<Awaited<T>> {
  try {
    return await work();
  } catch (error) {
    if (!isOutcome(error, Retry)) {
      span.recordException(error instanceof Error ? error : describe(error));
      span.setAttribute("error.type", errorType(error));
      span.setStatus({ code: api!.SpanStatusCode.ERROR, message: describe(error) });
    }
    throw error;
  } finally {
    span.end();
  }
}

/** A subclass inherits the name "Error" unless it sets one. OpenTelemetry has "_OTHER" for a failure without a type. */
function errorType(error: unknown): string {
  if (!isError(error)) return "_OTHER";
  return (error.name === "Error" ? error.constructor.name : error.name) || "Error";
}

/** For `detached`. Its type is opaque, because the declarations must not need the package. */
export function currentContext(): unknown {
  return api?.context.active();
}

/** Runs work outside the context of the call that happens to start it: in that of its `owner`, or in none if many calls share it. */
export function detached<T>(work: () => T, owner?: unknown): T {
  return api ? api.context.with((owner as Context | undefined) ?? api.ROOT_CONTEXT, work) : work();
}
