import { shared } from "../common/shared.js";

// OpenTelemetry's API keeps these in the global registry, so that all its copies share them.
const api = Symbol.for("opentelemetry.js.api.1");
const spanKey = Symbol.for("OpenTelemetry Context Key SPAN");

/** Returns the traceparent of the caller's active span, or else that of its handler or step. */
export function traceparent(): string | undefined {
  const span = (globalThis as any)[api]?.context?.active().getValue(spanKey)?.spanContext();
  const isValid = span && /[^0]/.test(span.spanId);
  const parent = isValid
    ? `00-${span.traceId}-${span.spanId}-0${span.traceFlags & 1}`
    : shared.current?.getStore()?.metadata?.traceparent;
  return parent && /^[\da-f-]{1,128}$/.test(parent) ? parent : undefined;
}
