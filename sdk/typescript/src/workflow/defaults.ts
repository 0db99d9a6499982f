// A schema may generate defaults, such as an id or the time. A replay must see the same ones.

/** Returns JSON for as much of a schema's output as has such a form, which includes dates. */
export function comparable(value: unknown): string | undefined {
  try {
    return JSON.stringify(value, (_, part) => (typeof part === "bigint" ? `${part}` : part));
  } catch {
    return undefined;
  }
}

type Path = string[];

/**
 * Converts a run's input again, with the defaults that the first execution has `recorded`. A part
 * that a changed transform derives from the input keeps its new value, so the node pauses the run.
 * One that looks like a later time counts as a default.
 *
 * There are two candidates. `rebuilt` is converted from the input and the recorded parts. `patched`
 * is the new output with those parts replaced, so no transform runs twice.
 */
export async function convertAgain(
  convert: (input: unknown) => Promise<unknown>,
  input: unknown,
  recorded: unknown,
): Promise<unknown> {
  const output = await convert(structuredClone(input)); // A schema may change its input.
  const fresh = jsonOf(output);
  const changed = changedPaths(fresh, recorded);
  if (changed.length === 0) return output;

  const patched = keepDefaults(output, input, recorded);
  const convertWith = (values: unknown) =>
    convert(changed.reduce((filled, path) => fill(filled, path, values), structuredClone(input)));
  let rebuilt: unknown;
  try {
    rebuilt = await convertWith(patched);
  } catch {
    // Either a default's transform changes its type, or a strict schema has no such field.
    const hasFields = await convertWith(undefined).then(
      () => true,
      () => false,
    );
    if (hasFields) return patched;
    rebuilt = await convert(input);
  }
  // The schema's own result is best, because its closures and private fields match too.
  const json = jsonOf(rebuilt);
  const wrong = changedPaths(json, recorded);
  const isDerived = (path: Path) =>
    comparable(at(json, path)) === comparable(at(fresh, path)) &&
    !isLaterTime(at(fresh, path), at(recorded, path));
  return wrong.length === 0 || wrong.some(isDerived) ? rebuilt : patched;
}

const MIN_UNIX_TIME = 1e9; // the year 2001 in seconds

/** Two conversions agree on a default from the clock, as they do on a part that is derived. */
function isLaterTime(fresh: unknown, recorded: unknown): boolean {
  if (typeof fresh === "string" && typeof recorded === "string") {
    return /^\d{4}-\d\d-\d\d/.test(recorded) && fresh > recorded;
  }
  const areNumbers = typeof fresh === "number" && typeof recorded === "number";
  return areNumbers && MIN_UNIX_TIME <= recorded && recorded < fresh && fresh < 2 * recorded;
}

function jsonOf(value: unknown): unknown {
  return JSON.parse(comparable(value) ?? "null");
}

/** Returns the paths of the recorded parts that differ in `json`. */
function changedPaths(json: any, recorded: any): Path[] {
  if (comparable(json) === comparable(recorded)) return [];
  const hasSameShape =
    isContainer(json) && isContainer(recorded) && json.length === recorded.length;
  if (!hasSameShape) return [[]];
  return Object.keys(recorded)
    .filter((name) => Object.hasOwn(json, name))
    .flatMap((name) => changedPaths(json[name], recorded[name]).map((path) => [name, ...path]));
}

function at(value: unknown, path: Path): unknown {
  return path.reduce(own, value);
}

/** Returns `input` with the part of `values` at a path, unless the sender has given that part. */
function fill(input: any, [name, ...rest]: Path, values: unknown): unknown {
  if (input === undefined || input === null || input === values) return values;
  if (name === undefined || !isContainer(input)) return input;
  const member = { [name]: fill(own(input, name), rest, own(values, name)) };
  return Array.isArray(input) ? Object.assign(input, member) : { ...input, ...member };
}

/**
 * Returns a schema's `output` with the `recorded` values of those parts that `input` has left open.
 * They replace parts of the output, and not of the input, so no transform applies to them twice.
 * A part that was not recorded, or whose type has changed, stays as it is.
 */
function keepDefaults(output: any, input: any, recorded: any): unknown {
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
