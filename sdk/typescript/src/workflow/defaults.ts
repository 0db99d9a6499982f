// A schema may generate defaults, such as an id or the time. A replay must see the same ones.

/** Returns JSON for as much of a schema's output as has such a form, which includes dates. */
export function comparable(value: unknown): string | undefined {
  try {
    return JSON.stringify(value, (_, part) => (typeof part === "bigint" ? `${part}` : part));
  } catch {
    return undefined;
  }
}

/**
 * Returns a schema's `output` with the `recorded` values of those parts that `input` has left open.
 * They replace parts of the output, and not of the input, so no transform applies to them twice.
 * A part that was not recorded, or whose type has changed, stays as it is.
 */
export function keepDefaults(output: any, input: any, recorded: any): unknown {
  if (recorded === undefined || comparable(output) === comparable(recorded)) return output;
  const isGeneratedList = input === undefined && Array.isArray(output) && Array.isArray(recorded);
  if (isGeneratedList && output.length !== recorded.length) {
    return recorded.map((item) => keepDefaults(output[0] ?? item, undefined, item));
  }
  if (isContainer(output)) {
    return isContainer(recorded) ? keepMembers(output, input, recorded) : output;
  }
  if (input !== undefined && input !== null) return output;
  if (typeof output === typeof recorded && typeof output !== "object") return recorded;
  try {
    if (typeof output === "bigint") return BigInt(recorded);
    // Dates, URLs, decimals and ObjectIds all accept their own JSON.
    const { constructor: type } = output;
    return typeof output === "object" ? (type.from?.(recorded) ?? new type(recorded)) : output;
  } catch {
    return output; // The node then reports the difference.
  }
}

function keepMembers(output: any, input: any, recorded: any): unknown {
  const copy = emptyCopy(output);
  let hasChanged = false;
  for (const [name, member] of Object.entries(output)) {
    const value = keepDefaults(member, own(input, name), own(recorded, name));
    hasChanged ||= value !== member;
    Object.defineProperty(copy, name, {
      value,
      enumerable: true,
      writable: true,
      configurable: true,
    });
  }
  return hasChanged ? copy : output;
}

/**
 * Plain data may be frozen, or be a default that all runs share. An instance of a class is changed
 * in place, because a copy would lack its private fields.
 */
function emptyCopy(output: object): object {
  if (Array.isArray(output)) return [];
  const prototype = Object.getPrototypeOf(output);
  const isInstance = prototype !== null && prototype !== Object.prototype;
  return isInstance && Object.isExtensible(output) ? output : Object.create(prototype);
}

function isContainer(value: any): boolean {
  return typeof value === "object" && value !== null && typeof value.toJSON !== "function";
}

function own(value: any, name: string): unknown {
  return isContainer(value) && Object.hasOwn(value, name) ? value[name] : undefined;
}
