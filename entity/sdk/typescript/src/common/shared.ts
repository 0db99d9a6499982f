/** What a task belongs to: a handler's Run, a workflow's function, or a step. */
export interface Scope {
  /** Is false only while a handler runs. */
  readonly returned: boolean;
  readonly metadata?: Readonly<Record<string, string>>;
  /** Handles an uncaught error of the task, and reports whether the process can go on. */
  absorb(error: Error, isRejection: boolean): boolean;
}

/** What a client needs from the handler in whose task it makes a request. */
export interface RunningHandler extends Scope {
  /** Waits until a client may make a request, and returns the token of the run's transaction. */
  admitRequest(): Promise<string | undefined>;
  /** Makes a request a part of the handler's work, and returns the handler's promise for it. */
  track<T>(name: string, type: "read", answer: Promise<T>): Promise<T>;
  /** Makes a query or a find through the node. */
  read(
    name: string,
    query: { method: string; key: string; request: unknown; as_caller?: boolean },
  ): Promise<any>;
}

/** How a client reaches the node of a test's harness. */
export interface Endpoint {
  address: string;
  fetch: typeof fetch;
}

/**
 * What exists once per process, even if a bundler loads the SDK twice.
 */
interface Shared {
  /** An AsyncLocalStorage with the scope of the current task. */
  current?: { getStore(): Scope | undefined; run<T>(scope: Scope, task: () => T): T };
  /** Registers a server to be drained on SIGTERM, and returns the function that removes it. */
  register?: (drain: () => Promise<void>) => () => void;
  /** Returns the harness of the current task, for a client without addresses. */
  harness?: () => Endpoint | undefined;
}

/** Returns the run whose handler the current task belongs to. */
export function runningHandler(): RunningHandler | undefined {
  const run = shared.current?.getStore();
  return run?.returned ? undefined : (run as RunningHandler | undefined);
}

const slot = Symbol.for("meshnode.shared");
const globals = globalThis as { [slot]?: Shared };
globals[slot] ??= {};

export const shared: Shared = globals[slot];
