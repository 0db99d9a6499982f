import type { Run } from "./run.js";

/** What exists once per process, even if a bundler loads the SDK twice. It is empty until `serve` is called. */
interface Shared {
  /** An AsyncLocalStorage with the run that has started the current task. */
  current?: { getStore(): Run | undefined; run<T>(run: Run, task: () => T): T };
  /** Registers a server to be drained on SIGTERM, and returns the function that removes it. */
  register?: (drain: () => Promise<void>) => () => void;
}

/** Returns the run whose handler the current task belongs to. */
export function runningHandler(): Run | undefined {
  const run = shared.current?.getStore();
  return run?.returned ? undefined : run;
}

export const shared: Shared = ((globalThis as any)[Symbol.for("meshnode.shared")] ??= {});
