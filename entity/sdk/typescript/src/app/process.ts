import { AsyncLocalStorage } from "node:async_hooks";
import { isError } from "../common/errors.js";
import { type Scope, shared } from "../common/shared.js";

/** Lets the tasks of this process find the handler that they belong to. */
export function prepareProcess() {
  shared.current ??= new AsyncLocalStorage<Scope>();
}

/**
 * Has a server drained on SIGTERM, until you call the result. The first server also prepares the
 * process.
 */
export function register(drain: () => Promise<void>): () => void {
  if (!shared.register) {
    prepareProcess();
    shared.register = drainOnSignal();
    process.prependListener("uncaughtException", surviveLateEffect);
  }
  return shared.register(drain);
}

/**
 * A late effect throws in a task that nobody awaits. That must not fail the calls of all other
 * entities.
 */
function surviveLateEffect(error: Error, origin: string) {
  if (shared.current!.getStore()?.absorb(error, origin === "unhandledRejection")) return;
  if (isError(error, "EffectError")) return console.error(error);
  if (process.listenerCount("uncaughtException") > 1) return;
  // Listening has disabled the default, which applies to all other errors.
  console.error(error);
  process.exit(1);
}

/**
 * Lets runs see their unhandled rejections even if the app listens for those, so that they are no
 * uncaught exceptions.
 */
export function watchRejections() {
  const isHandled = process.listenerCount("unhandledRejection") === 0 && shared.register; // by surviveLateEffect
  if (!isHandled && !process.listeners("unhandledRejection").includes(absorbRejection)) {
    process.on("unhandledRejection", absorbRejection);
  }
}

function absorbRejection(error: unknown) {
  if (shared.current!.getStore()?.absorb(error as Error, true)) return;
  if (process.listenerCount("unhandledRejection") === 1) throw error;
}

function drainOnSignal() {
  const drains = new Set<() => Promise<void>>();
  const terminate = async () => {
    const alone = process.listenerCount("SIGTERM") === 1; // otherwise the app decides when to exit
    await Promise.allSettled(Array.from(drains, (drain) => drain()));
    if (alone) process.exit();
  };
  return (drain: () => Promise<void>) => {
    if (drains.size === 0) {
      process.prependListener("SIGTERM", terminate); // ahead of listeners that remove themselves
    }
    drains.add(drain);
    return () => {
      drains.delete(drain);
      if (drains.size === 0) process.off("SIGTERM", terminate);
    };
  };
}

let inspectorUrl: (() => string | undefined) | undefined;
// Some builds and runtimes lack this module.
import("node:inspector")
  .then(({ url }) => {
    url();
    inspectorUrl = url;
  })
  .catch(() => {});

/** Reports whether a debugger can stop this process at a breakpoint. */
export function hasDebugger(): boolean {
  return Boolean(inspectorUrl?.());
}
