/** Milliseconds, or a string such as "90s", "1h30m" or "7d". */
export type Duration = number | string;

/** Returns a duration in the node's format. It throws if a node would reject it. */
export function duration(value: Duration | undefined): string | undefined {
  const text = typeof value === "number" ? `${Math.ceil(value)}ms` : value;
  if (text === undefined || /^(0|((\d+(\.\d*)?|\.\d+)([nuµm]?s|m|h|d))+)$/.test(text)) return text;
  throw new RangeError(
    `duration ${value}: want milliseconds, or a string such as "90s", "1h30m" or "7d"`,
  );
}

const unitMilliseconds: Record<string, number> = {
  ns: 1e-6,
  us: 1e-3,
  µs: 1e-3,
  ms: 1,
  s: 1000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
};

/**
 * Returns a duration in whole milliseconds. A negative number, such as the time until a past
 * deadline, is 0.
 */
export function milliseconds(value: Duration | undefined): number | undefined {
  if (value === undefined) return undefined;
  const text = duration(typeof value === "number" ? Math.max(value, 0) : value)!;
  let total = 0;
  for (const [, count, unit] of text.matchAll(/([\d.]+)([^\d.]+)/g)) {
    total += Number(count) * unitMilliseconds[unit!]!;
  }
  return Math.round(total);
}

/** Is `milliseconds` that also takes a header Retry-After (RFC 9110), and ignores what is invalid. */
export function requestedDelay(value: Duration | null | undefined): number | undefined {
  let delay = value ?? undefined;
  if (typeof delay === "string") {
    const text = delay.trim();
    if (/^[\d.]+$/.test(text)) delay = Number(text) * 1000;
    else if (text.includes(":")) delay = Date.parse(text.replace(/ \d{4}$/, "$& GMT")) - Date.now();
  }
  try {
    return milliseconds(delay);
  } catch {
    return undefined;
  }
}
