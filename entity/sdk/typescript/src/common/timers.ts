/**
 * The timers as they were when the SDK was loaded. A test may fake the global ones for its own code,
 * which must not stop the SDK.
 */
export const { setImmediate, setTimeout, clearTimeout, setInterval, clearInterval } = globalThis;

/** Lets the process exit although a timer is pending. In older versions of Deno, that is a number. */
export function unref(timer: any) {
  if (typeof timer === "number") {
    (globalThis as any).Deno?.unrefTimer(timer);
  } else {
    timer.unref?.();
  }
}
