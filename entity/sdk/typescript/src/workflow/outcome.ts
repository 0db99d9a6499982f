// Converts between the values and errors of a function or a step, and the node's JSON.
import { format } from "node:util";
import { Canceled, EntityError, isError } from "../common/errors.js";
import { stringify } from "../common/json.js";
import type { Caller } from "../types/context.js";

/** The end of an operation, or without `op`, the run's start. */
export interface Event {
  op?: string;
  value?: unknown;
  /** What a schema has made of the value in the first execution, if that differs. */
  seen?: unknown;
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
  cause?: string;
}

/** The result of `run.continueAsNew`. */
export class Continuation {
  constructor(readonly input: unknown) {}
}

export function valueIn({ value, bytes }: Event): unknown {
  // A small Buffer shares its memory with others.
  return bytes ? new Uint8Array(Buffer.from(value as string, "base64")) : value;
}

const operationOf = new WeakMap<object, string>();

export function errorOf(
  op: string,
  { status, detail, data, canceled, unknown, step_id }: Failure,
): Error {
  const error = canceled ? new Canceled(detail) : new EntityError(status, detail, data);
  if (!canceled) operationOf.set(error, op);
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
  const chain = chainOf(error);
  const stack =
    typeof error?.stack === "string"
      ? textOf(
          chain
            .map((link) => textOf(link.stack ?? link).slice(0, 4000 / chain.length))
            .join("\nCaused by: "),
        )
      : undefined;
  const cause = chain.map((link) => operationOf.get(link)).find(Boolean);
  if (isError(error, "EntityError")) {
    const { status, message, data } = error;
    return { error: { status, detail: textOf(message), data, stack, cause } };
  }
  const hasMessage = error?.message !== undefined;
  const text = textOf(hasMessage ? `${error.name ?? "Error"}: ${error.message}` : error);
  const facts = isError(error, "CallError") ? [] : factsOf(chain);
  if (facts.length === 0) return { error: { status: 500, detail: text, stack, cause } };
  const detail = `${text} (${facts.map((fact) => fact.join(" ")).join(", ")})`;
  return { error: { status: 500, detail, data: Object.fromEntries(facts), stack, cause } };
}

/** Returns an error, and its first few causes. */
function chainOf(error: any): any[] {
  const chain = [];
  for (let link = error; link && chain.length < 5; link = link.cause) chain.push(link);
  return chain;
}

/** Returns the outermost `status` and `code` of a library's error. */
function factsOf(chain: any[]): [string, string | number][] {
  const status = chain
    .flatMap((link) => [
      link.status,
      link.statusCode,
      link.response?.status,
      link.$metadata?.httpStatusCode,
    ])
    .find(Number.isSafeInteger);
  const code = chain
    .map((link) => link.code)
    .find((code) => typeof code === "string" || Number.isSafeInteger(code));
  const facts = { status, code: typeof code === "string" ? textOf(code.slice(0, 256)) : code };
  return Object.entries(facts).filter(([, value]) => value !== undefined);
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
