// Converts whatever ends an attempt to a CallError.
import { CallError, type CallOutcome } from "../common/errors.js";

const unsentErrors = [
  "ECONNREFUSED",
  "ENOTFOUND",
  "EAI_AGAIN",
  "UND_ERR_CONNECT_TIMEOUT",
  "ERR_INVALID_CHAR",
];

/** Converts a problem. `outcome` applies if the problem states none. */
export function problemError(problem: any, outcome: CallOutcome): CallError {
  const retryAfter = Number(problem.retry_after_ms) || undefined;
  return new CallError(problem.detail, problem.outcome ?? outcome, { ...problem, retryAfter });
}

export function closedError(outcome: CallOutcome): CallError {
  return new CallError("the client is closed", outcome, { status: 499, code: "Canceled" });
}

export function switchedError(outcome: CallOutcome): CallError {
  return new CallError("the client's token now belongs to another user or tenant", outcome, {
    status: 401,
    code: "Unauthenticated",
  });
}

/** Returns the error of a call whose original claims are in no usable token. */
export function claimsChangedError(message: string): CallError {
  return new CallError(message, "not-executed", { status: 401, code: "Unauthenticated" });
}

/** Converts an exception that came before the request was sent. */
export function unsent(cause: unknown, where: string): CallError {
  const error = failure(cause, where);
  return new CallError(error.message, "not-executed", error);
}

/** Converts an exception of an attempt. Browsers do not reveal whether the request was sent. */
export function failure(cause: any, address: string): CallError {
  if (cause instanceof CallError) return cause;
  if (cause?.name === "TimeoutError") {
    return new CallError(`${address}: the call timed out`, "unknown", {
      status: 504,
      code: "DeadlineExceeded",
    });
  }
  const { code, syscall, message: text } = cause?.cause ?? cause ?? {}; // fetch wraps its errors
  const refused = unsentErrors.includes(code) || syscall === "connect";
  const message = text || code || cause?.message;
  return new CallError(`${address}: ${message}`, refused ? "not-executed" : "unknown", { cause });
}
