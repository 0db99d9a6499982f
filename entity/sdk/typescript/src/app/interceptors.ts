import { shared } from "../common/shared.js";

/** What an interceptor knows about the code that it surrounds. */
export interface CallInfo {
  readonly type: "method" | "query" | "step";
  /** Such as "cart.Add", or "checkout/charge" for the step "charge" of the workflow "checkout". */
  readonly method: string;
  /** The entity's key, or the run's id. */
  readonly key: string;
  /** Includes `traceparent` if the call is traced. */
  readonly metadata: Readonly<Record<string, string>>;
}

/**
 * Runs around each handler, with its `Authorize`, and around each attempt of a step. Call `next`
 * once, in the async context that the handler should have. It rejects with the handler's error.
 *
 * An interceptor can fail the call by throwing, before or after `next`. It cannot change a result,
 * or turn a failure into a success.
 */
export type Interceptor = (info: CallInfo, next: () => Promise<void>) => unknown;

export function checkInterceptors(interceptors: readonly Interceptor[]): Interceptor[] {
  if (!Array.isArray(interceptors) || interceptors.some((f) => typeof f !== "function")) {
    throw new TypeError("interceptors: want an array of functions such as (info, next) => next()");
  }
  return [...interceptors];
}

/** Runs `work` inside the interceptors, of which the first is the outermost. */
export async function intercept<T>(
  [interceptor, ...inner]: readonly Interceptor[],
  info: CallInfo,
  work: () => T | Promise<T>,
): Promise<T> {
  if (!interceptor) return work();
  const scope = shared.current!.getStore()!;
  let result: Promise<T> | undefined;
  let hasReturned = false;
  const next = () => {
    if (hasReturned) return Promise.resolve(); // The call has ended. Throwing could end the process.
    if (result) throw new TypeError(`an interceptor of ${info.method} has called next twice`);
    // A queue or a pool may call next from another call's async context.
    result = shared.current!.run(scope, () => intercept(inner, info, work));
    const done = result.then(() => {});
    done.catch(() => {}); // The interceptor need not await it.
    return done;
  };
  try {
    await interceptor(info, next);
  } finally {
    hasReturned = true;
    await result?.catch(() => {}); // The handler keeps its entity's turn until it has returned.
  }
  if (!result)
    throw new TypeError(`an interceptor of ${info.method} has returned without calling next`);
  return result;
}
