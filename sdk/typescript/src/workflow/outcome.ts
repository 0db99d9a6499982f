// Converts between the values and errors of a function or a step, and the node's JSON.
import { format } from "node:util";
import { Canceled, EntityError, isError } from "../common/errors.js";
import { stringify } from "../common/json.js";
import type { Caller } from "../types/context.js";

/** The end of an operation, or without `op`, the run's start. */
export interface Event {
  op?: string;
  value?: unknown;
  bytes?: boolean;
  error?: Failure;
  time: number;
  caller?: Partial<Caller>;
  replay?: boolean;
  patches?: string[];
}

interface Failure {
  status: number;
  detail: string;
  data?: unknown;
  canceled?: boolean;
  unknown?: boolean;
  step_id?: string;
  stack?: string;
}

/** The result of `run.continueAsNew`. */
export class Continuation {
  constructor(readonly input: unknown) {}
}

export function valueIn({ value, bytes }: Event): unknown {
  // A small Buffer shares its memory with others.
  return bytes ? new Uint8Array(Buffer.from(value as string, "base64")) : value;
}

export function errorOf({ status, detail, data, canceled, unknown, step_id }: Failure): Error {
  const error = canceled ? new Canceled(detail) : new EntityError(status, detail, data);
  if (step_id) error.stepId = step_id;
  if (unknown) error.outcome = "unknown";
  return error;
}

/** Returns the outcome of a function that has returned. */
export function success(value: unknown): object {
  if (value instanceof Continuation) return { ...success(value.input), continue: true };
  if (!(value instanceof Uint8Array)) return { value };
  return { value: Buffer.from(value).toString("base64"), bytes: true };
}

/** Returns the outcome of a function that has thrown. */
export function failure(error: any): { error: Failure } {
  if (isError(error, "Canceled")) {
    return { error: { status: 499, detail: textOf(error.message), canceled: true } };
  }
  const stack = typeof error?.stack === "string" ? textOf(error.stack) : undefined;
  if (isError(error, "EntityError")) {
    const { status, message, data } = error;
    return { error: { status, detail: textOf(message), data, stack } };
  }
  const hasMessage = error?.message !== undefined;
  const detail = textOf(hasMessage ? `${error.name ?? "Error"}: ${error.message}` : error);
  return { error: { status: 500, detail, stack } };
}

/** Returns the delay that a step's error asks for, in whole milliseconds. */
export function retryAfterOf(error: unknown): number | undefined {
  const mayAsk =
    isError(error, "EntityError") || (isError(error, "CallError") && error.outcome !== "unknown");
  if (!mayAsk || !Number.isFinite(error.retryAfter)) return undefined;
  return Math.min(Math.max(Math.ceil(error.retryAfter!), 1), Number.MAX_SAFE_INTEGER);
}

export function encode(outcome: object): string {
  try {
    return stringify(outcome, "result");
  } catch (error) {
    return JSON.stringify({ invalid: `the result cannot be encoded: ${(error as Error).message}` });
  }
}

/** Returns valid Unicode of a bounded length for anything that can be thrown. */
function textOf(value: unknown): string {
  return format("%s", value)
    .slice(0, 4096)
    .replace(/\p{Surrogate}/gu, "\ufffd");
}
