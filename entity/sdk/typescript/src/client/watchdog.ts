import { unsent } from "./failures.js";
import type { Monitor } from "./monitor.js";

/**
 * Aborts with its parent, or after a timeout. Always close it. It is not an AbortController,
 * because creating one costs more than the rest of a call.
 */
export class Watchdog {
  aborted = false;
  reason: unknown;
  /** Interrupts what its owner currently waits for. */
  onAbort: (() => void) | undefined;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #abortWithParent = () => this.abort(this.parent!.reason);
  #unwatch: (() => void) | undefined;

  constructor(
    private readonly parent: AbortSignal | undefined,
    timeout: number,
    /** Holds the watchdog until it is closed. */
    private readonly group?: Set<Watchdog>,
  ) {
    group?.add(this);
    if (parent?.aborted) this.#abortWithParent();
    parent?.addEventListener("abort", this.#abortWithParent);
    this.reset(timeout);
  }

  /** Also aborts when the node at the monitored address goes silent. */
  watch(monitor: Monitor | undefined) {
    this.#unwatch = monitor?.add((reason) => this.abort(reason));
  }

  abort(reason: unknown) {
    if (this.aborted) return;
    this.aborted = true;
    this.reason = reason;
    this.onAbort?.();
  }

  throwIfAborted() {
    if (this.aborted) throw this.reason;
  }

  /** Waits for something that a request needs before it is sent. */
  before<T>(promise: Promise<T>, where: string): Promise<T> {
    return new Promise((resolve, reject) => {
      this.onAbort = () => reject(unsent(this.reason, where));
      if (this.aborted) this.onAbort();
      promise.then(resolve, reject);
    });
  }

  reset(timeout: number) {
    clearTimeout(this.#timer);
    if (timeout < 2 ** 31) {
      const expire = () => this.abort(new DOMException("timed out", "TimeoutError"));
      this.#timer = setTimeout(expire, Math.max(timeout, 0));
    }
  }

  close() {
    clearTimeout(this.#timer);
    this.#unwatch?.();
    this.group?.delete(this);
    this.parent?.removeEventListener("abort", this.#abortWithParent);
  }
}
