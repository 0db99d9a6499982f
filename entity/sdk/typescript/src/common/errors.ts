import { type Duration, requestedDelay } from "./duration.js";

// A bundler may load the SDK twice, and instanceof would not recognize the errors of the other
// copy.
const brand = Symbol.for("meshnode.error");

const permanence = Symbol.for("meshnode.permanent");

type Errors = {
  EntityError: EntityError;
  JsonError: JsonError;
  EffectError: EffectError;
  CallError: CallError;
  Canceled: Canceled;
};

/** Reports whether a value is an error of that class, from any copy of the SDK. */
export function isError<N extends keyof Errors>(error: any, name: N): error is Errors[N] {
  return error?.[brand] === name;
}

/**
 * Throw this from a handler to fail the call with an HTTP status. The call then changes nothing.
 */
export class EntityError extends Error {
  override name = "EntityError";
  /** The `id` of the step whose error this is. */
  declare stepId?: string;
  /** Set if an attempt was lost, timed out or interrupted, so that it may still take effect. */
  declare outcome?: "unknown";
  /** Set if `run.race` or `run.all` has thrown it. */
  declare outcomes?: NamedOutcome[];
  /** A step or a message that fails with this runs again after so many milliseconds, and uses no attempt. */
  declare retryAfter?: number;

  constructor(
    /** The HTTP status, from 400 to 599. */
    readonly status: number,
    message: string,
    /** JSON for the caller, who gets it as the `data` of a CallError. */
    readonly data?: unknown,
    /** `retryAfter` is a duration, or a header Retry-After as it is. Anything else is ignored. */
    { retryAfter, cause }: { retryAfter?: Duration | null; cause?: unknown } = {},
  ) {
    super(message, cause === undefined ? undefined : { cause });
    const delay = requestedDelay(retryAfter);
    if (delay !== undefined) this.retryAfter = delay;
    if (!Number.isInteger(status) || status < 400 || status > 599) {
      throw new RangeError(`status ${status}: want 400 to 599`);
    }
  }
}

/** A value would not survive JSON. The message starts with its path, such as `state.items[2]`. */
export class JsonError extends TypeError {
  override name = "JsonError";
}

/** A handler has tried an effect that is invalid, would be discarded or could not be delivered. */
export class EffectError extends Error {
  override name = "EffectError";
}

/**
 * A workflow's run, or a branch of it, was canceled. No further operation starts there unless it has
 * `shield`. Catch it to compensate with such operations, and then throw it again.
 */
export class Canceled extends Error {
  override name = "Canceled" as const;
  /** The `id` of the step whose error this is. */
  declare stepId?: string;
  /** Set if an attempt was lost, timed out or interrupted, so that it may still take effect. */
  declare outcome?: "unknown";
  /** Set if `run.race` or `run.all` has thrown it. */
  declare outcomes?: NamedOutcome[];
}

/** How a branch has ended. */
export type BranchOutcome<T = any> =
  | { status: "completed"; value: T; error?: undefined }
  | { status: "canceled"; error: Canceled; value?: undefined }
  | { status: "failed"; error: unknown; value?: undefined };

/**
 * An element of the `outcomes` of whatever `run.race` or `run.all` throws. The `name` is the branch's
 * name or index, after those of the branches around it, as in "2/charge".
 */
export type NamedOutcome = BranchOutcome & { name: string };

/** Whether a failed call ran: never, up to an error, or possibly to its commit. */
export type CallOutcome = "not-executed" | "answered" | "unknown";

/** A call or a query failed. The outcome is "unknown" if that of any attempt was. */
export class CallError extends Error {
  override name = "CallError";
  /** The HTTP status, or 0 if the connection failed. */
  readonly status: number;
  /** The mesh's error code, such as "NotFound". */
  readonly code: string | undefined;
  /** The data of the handler's error. */
  readonly data: unknown;
  /** How many milliseconds the node has asked you to wait before a retry. */
  readonly retryAfter: number | undefined;

  constructor(
    message: string,
    /** After "unknown", repeat the call only with its original `idempotencyKey`. */
    public outcome: CallOutcome,
    details: {
      status?: number;
      code?: string;
      data?: unknown;
      retryAfter?: number;
      cause?: unknown;
    } = {},
  ) {
    super(message, "cause" in details ? { cause: details.cause } : undefined);
    this.status = details.status ?? 0;
    this.code = details.code;
    this.data = details.data ?? undefined;
    this.retryAfter = details.retryAfter;
  }
}

/**
 * Returns a handler's error as its caller gets it. Only the SDK's own errors reveal their message,
 * except to an admin.
 */
export function problemOf(
  error: unknown,
  isForAdmin = false,
): { status: number; detail: string; data?: unknown } {
  if (isDeliberate(error)) {
    return {
      status: error.status >= 400 ? error.status : 503,
      detail: error.message,
      data: error.data,
    };
  }
  const isOurs = isError(error, "JsonError") || isError(error, "EffectError");
  if (isForAdmin && !isOurs && error instanceof Error) {
    return { status: 500, detail: `${error.name}: ${error.message}` };
  }
  return { status: 500, detail: isOurs ? error.message : "the handler failed; see the app's log" };
}

/**
 * Marks an error about a value that the handler has produced, and would produce again. The node
 * then does not retry a message. With `false`, it removes the mark.
 */
export function markPermanent<E>(error: E, permanent = true): E {
  if (permanent || isPermanent(error)) {
    Object.defineProperty(error, permanence, { value: permanent, configurable: true });
  }
  return error;
}

/** Returns the delay that an error asks for, in whole milliseconds. */
export function retryAfterOf(error: unknown): number | undefined {
  const mayAsk =
    isError(error, "EntityError") || (isError(error, "CallError") && error.outcome !== "unknown");
  if (!mayAsk || !Number.isFinite(error.retryAfter)) return undefined;
  return Math.min(Math.max(Math.ceil(error.retryAfter!), 1), Number.MAX_SAFE_INTEGER);
}

export function isPermanent(error: any): boolean {
  return error?.[permanence] === true;
}

/** Reports whether an error is an answer to the caller, and not a bug to log. */
export function isDeliberate(error: unknown): error is EntityError | CallError {
  return isError(error, "EntityError") || isError(error, "CallError");
}

const classes = { EntityError, JsonError, EffectError, CallError, Canceled };
for (const [value, { prototype }] of Object.entries(classes)) {
  Object.defineProperty(prototype, brand, { value });
}
