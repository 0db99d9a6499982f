/**
 * The timers as they were when the SDK was loaded. A test may fake the global ones for its own code,
 * which must not stop the SDK.
 */
export const { setImmediate, setTimeout, clearTimeout, setInterval, clearInterval } = globalThis;
