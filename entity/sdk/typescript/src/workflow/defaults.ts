// A schema may generate defaults, such as an id or the time. A replay must see the same ones, so it
// puts the recorded values into the fields that the input lacked, and lets the schema convert that.
// Nothing here modifies an object that the schema has returned.
import { isDeepStrictEqual } from "node:util";
import { isDate } from "node:util/types";
import { parse, pathSegment } from "../common/json.js";
import { setTimeout } from "../common/timers.js";

/** Applies a schema to a copy of the input, because the schema may change its argument. */
export type Convert = (input: unknown) => Promise<unknown>;

type Path = (string | number)[];

/** A part of a schema's output that the input lacks: a default, or a derived field. */
interface AddedPart {
  path: Path;
  /** The part in a conversion of the unchanged input. */
  fresh: unknown;
  /** The JSON form of the part in the first execution. */
  recorded: unknown;
}

/** After this many milliseconds, a default from the clock has another value. */
const clockTick = 2;

/** Returns JSON for as much of a schema's output as has such a form, which includes dates. */
export function comparable(value: unknown): string | undefined {
  try {
    return JSON.stringify(value, (_, part) => withJsonForm(part));
  } catch {
    return undefined;
  }
}

function withJsonForm(value: unknown): unknown {
  if (typeof value === "bigint") return `${value}`;
  // Earlier releases have recorded a collection as {}, to which a replay may add members.
  return isCollection(value) && value.size > 0 ? { items: [...value] } : value;
}

/** Converts the input in a run's first execution, or throws if no replay could repeat that. */
export async function convertFirst(convert: Convert, input: unknown): Promise<unknown> {
  const output = await convert(input);
  const recorded = jsonOf(output);
  const added = [...addedParts(input, output, recorded)];
  if (added.length > 0) await new Promise((resolve) => setTimeout(resolve, clockTick));
  const path =
    firstDifference(output, await convertAgain(convert, input, recorded)) ??
    (await findUnrecordedDefault(convert, input, output, added));
  if (!path) return output;
  throw new TypeError(
    `a replay could not restore input${path.map(pathSegment).join("")}, which the schema ` +
      "generates. A default must be plain data or a Date, and be neither transformed nor renamed. " +
      "Otherwise take the value from run.uuid(), run.now() or a step",
  );
}

/**
 * Converts the input in a replay. If the result still differs from the `recorded` JSON of the first
 * execution, the node pauses the run.
 */
export async function convertAgain(
  convert: Convert,
  input: unknown,
  recorded: unknown,
): Promise<unknown> {
  const fresh = await convert(input);
  const changed = [...addedParts(input, fresh, recorded)].filter(hasChanged);
  if (changed.length === 0) return fresh;

  let closest = fresh;
  // Only a whole default has all required members. But a constant one may not convert twice.
  for (const parts of [changed, changed.flatMap(membersOf).filter(hasChanged)]) {
    const restorable = parts.filter((part) => isRecordable(part.fresh));
    const fields = await onlyFields(convert, input, restorable);
    const texts = await takenAsText(convert, input, fields);
    const completed = fill(input, fields, (part) =>
      restore(part, texts.has(part) ? String : asFreshType),
    );
    closest = await convert(completed).catch(() => closest);
    if (!includes(jsonOf(closest), recorded)) continue;
    const others = fields.filter((part) => !texts.has(part));
    const isUnparsed = (part: AddedPart) =>
      firstDifference(part.path.reduce(own, closest), restore(part, asFreshType));
    if ([...texts].some(isUnparsed)) return fresh;
    return (await hasUnknownType(convert, completed, others, closest)) ? fresh : closest;
  }
  return closest;
}

/** Returns the fields whose date or bigint the schema takes only as text, as a sender gives it. */
async function takenAsText(convert: Convert, input: unknown, fields: AddedPart[]) {
  const revived = (part: AddedPart) => restore(part, asFreshType);
  const typed = fields.filter((part) => !isDeepStrictEqual(revived(part), restore(part, String)));
  const accepted = new Set(await acceptedParts(convert, input, typed, revived));
  return new Set(typed.filter((part) => !accepted.has(part)));
}

/**
 * The journal has dates and bigints as text. Reports whether a field could also have been one of
 * those, with the same JSON as in `output`: if its default is now null, only the schema can tell.
 */
async function hasUnknownType(
  convert: Convert,
  completed: unknown,
  fields: AddedPart[],
  output: unknown,
): Promise<boolean> {
  const doubtful = fields.filter(
    (part) => !isDeepStrictEqual(restore(part, asFreshType), restore(part, asOtherType)),
  );
  for (const field of doubtful) {
    const changed = fill(completed, [field], (part) => restore(part, asOtherType));
    const other = await convert(changed).catch(() => output);
    const [a, b] = [output, other].map((value) => field.path.reduce(own, value));
    if (includes(jsonOf(b), field.recorded) && firstDifference(a, b)) return true;
  }
  return false;
}

/**
 * Returns the path of a default whose JSON does not describe it, such as an instance of a class.
 * It may be the same in both conversions of the first execution, and still differ in a replay.
 */
async function findUnrecordedDefault(
  convert: Convert,
  input: unknown,
  output: unknown,
  added: AddedPart[],
): Promise<Path | undefined> {
  // The node compares the items of a collection.
  const isOpaque = ({ fresh }: AddedPart) =>
    !isRecordable(isCollection(fresh) ? [...fresh] : fresh);
  const opaque = added.flatMap(membersOf).filter(isOpaque);
  const fields = await onlyFields(convert, input, opaque);
  if (fields.length === 0) return undefined;
  const completed = fill(input, fields, (part) => part.recorded);
  try {
    return firstDifference(output, await convertAgain(convert, completed, jsonOf(output)));
  } catch {
    return fields[0]!.path;
  }
}

function* addedParts(input: any, fresh: any, recorded: any, path: Path = []): Generator<AddedPart> {
  if (input === undefined || input === null) {
    if (recorded !== undefined && recorded !== input) yield { path, fresh, recorded };
    return;
  }
  if (!haveSameShape(input, recorded) || !isContainer(fresh) || isCollection(fresh)) return;
  for (const key of keysOf(recorded)) {
    yield* addedParts(own(input, key), own(fresh, key), recorded[key], [...path, key]);
  }
}

/** Splits a plain object into its innermost members. */
function membersOf(part: AddedPart): AddedPart[] {
  const { path, fresh, recorded } = part;
  if (!isPlainObject(fresh) || !isPlainObject(recorded)) return [part];
  return Object.keys(recorded).flatMap((name) =>
    membersOf({ path: [...path, name], fresh: own(fresh, name), recorded: recorded[name] }),
  );
}

function hasChanged({ fresh, recorded }: AddedPart): boolean {
  return !includes(jsonOf(fresh), recorded);
}

/** Drops the derived parts, for which a strict schema rejects any member, even an undefined one. */
async function onlyFields(convert: Convert, input: unknown, parts: AddedPart[]) {
  const fields = new Set(await acceptedParts(convert, input, parts, () => undefined));
  // Some defaults replace only null, or only a missing member.
  const others = parts.filter((part) => !fields.has(part));
  const copy = (part: AddedPart) => restore(part, asFreshType);
  for (const part of await acceptedParts(convert, input, others, copy)) fields.add(part);
  return parts.filter((part) => fields.has(part));
}

/** Returns the parts for which the schema accepts a value. */
async function acceptedParts(
  convert: Convert,
  input: unknown,
  parts: AddedPart[],
  valueFor: (part: AddedPart) => unknown,
): Promise<AddedPart[]> {
  const accepts = (some: AddedPart[]) =>
    convert(fill(input, some, valueFor)).then(
      () => true,
      () => false,
    );
  if (parts.length === 0 || (await accepts(parts))) return parts;
  const answers = new Map<string, boolean>(); // by the path without indexes, so a list needs one try
  const accepted = [];
  for (const part of parts) {
    const name = JSON.stringify(part.path.filter((key) => typeof key === "string"));
    if (!answers.has(name)) answers.set(name, await accepts([part]));
    if (answers.get(name)) accepted.push(part);
  }
  return accepted;
}

/** Returns a copy of the input that has a value for each part. */
function fill(input: unknown, parts: AddedPart[], valueFor: (part: AddedPart) => unknown): unknown {
  const root: any = { input: structuredClone(input) };
  for (const part of parts) {
    const keys = ["input", ...part.path];
    const last = keys.pop()!;
    const parent = keys.reduce((outer, key) => own(outer, key) ?? define(outer, key, {}), root);
    define(parent, last, valueFor(part));
  }
  return root.input;
}

/** Returns the value for which a recorded text stands. */
type Revive = (text: string, fresh: unknown) => unknown;

const integerText = /^-?\d+$/;

function asFreshType(text: string, fresh: unknown): unknown {
  if (isDate(fresh)) return new Date(text);
  return typeof fresh === "bigint" && integerText.test(text) ? BigInt(text) : text;
}

/** Is asFreshType, but returns a date or a bigint wherever `fresh` does not speak against that. */
function asOtherType(text: string, fresh: unknown): unknown {
  if (isDateText(text) && !isDateText(fresh)) return new Date(text);
  if (integerText.test(text) && typeof fresh !== "string") return BigInt(text);
  return asFreshType(text, fresh);
}

function isDateText(value: unknown): boolean {
  return typeof value === "string" && new Date(value).toJSON() === value;
}

/** Returns the recorded part with its texts revived, and with the fresh one's added members. */
function restore(
  { fresh, recorded }: Pick<AddedPart, "fresh" | "recorded">,
  revive: Revive,
): unknown {
  if (typeof recorded === "string") return revive(recorded, fresh);
  if (typeof recorded === "bigint") return Number(recorded); // A bigint is recorded as a string.
  if (Array.isArray(recorded)) {
    return recorded.map((item, i) =>
      restore({ fresh: own(fresh, i) ?? own(fresh, 0), recorded: item }, revive),
    );
  }
  if (!isPlainObject(recorded)) return recorded;
  const restored = isPlainObject(fresh) ? { ...fresh } : {};
  for (const [name, member] of Object.entries(recorded)) {
    define(restored, name, restore({ fresh: own(fresh, name), recorded: member }, revive));
  }
  return restored;
}

/** Reports whether the JSON of a value says all about it. */
function isRecordable(value: unknown): boolean {
  if (typeof value !== "object" || value === null || isDate(value)) return true;
  if (isCollection(value)) return value.size === 0;
  const isPlain = Array.isArray(value) || isPlainObject(value);
  return isPlain && Object.values(value).every(isRecordable);
}

/** Reports whether `json` has all that was recorded. Like the node, it allows further members. */
function includes(json: any, recorded: any): boolean {
  if (!haveSameShape(json, recorded)) return (json ?? null) === recorded;
  return keysOf(recorded).every((key) => includes(own(json, key), recorded[key]));
}

/** Compares two outputs as objects, and returns the path at which they differ. */
function firstDifference(a: any, b: any, visited = new Set<object>()): Path | undefined {
  const areFunctions = typeof a === "function" && typeof b === "function";
  if (Object.is(a, b) || areFunctions || visited.has(a)) return undefined;
  if (isDate(a) && isDate(b)) return Object.is(+a, +b) ? undefined : []; // They may be invalid.
  if (!isContainer(a) || !isContainer(b) || isCollection(a)) {
    return isDeepStrictEqual(a, b) && comparable(a) === comparable(b) ? undefined : [];
  }
  if (Object.getPrototypeOf(a) !== Object.getPrototypeOf(b)) return [];
  visited.add(a); // An output may be cyclic.
  for (const key of new Set([...keysOf(a), ...keysOf(b)])) {
    const path = firstDifference(own(a, key), own(b, key), visited);
    if (path) return [key, ...path];
  }
  visited.delete(a);
  return undefined;
}

/** Returns the JSON form of a value as the node would send it, with bigints for long integers. */
function jsonOf(value: unknown): unknown {
  const text = comparable(value);
  return text === undefined ? undefined : parse(text);
}

function haveSameShape(a: any, b: any): boolean {
  if (Array.isArray(a) || Array.isArray(b)) {
    return Array.isArray(a) && Array.isArray(b) && a.length === b.length;
  }
  return isContainer(a) && isContainer(b);
}

function isContainer(value: any): boolean {
  return typeof value === "object" && value !== null && typeof value.toJSON !== "function";
}

function isCollection(value: unknown): value is Set<unknown> | Map<unknown, unknown> {
  return value instanceof Set || value instanceof Map;
}

function isPlainObject(value: any): value is Record<string, unknown> {
  if (!isContainer(value)) return false;
  // Other realms, such as Jest's, have their own Object.prototype.
  const prototype = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

function keysOf(container: object): Path {
  return Array.isArray(container) ? [...container.keys()] : Object.keys(container);
}

function own(value: any, key: string | number): any {
  return isContainer(value) && Object.hasOwn(value, key) ? value[key] : undefined;
}

/** Sets a member, even one named `__proto__`, and returns its value. */
function define<T>(container: object, key: string | number, value: T): T {
  Object.defineProperty(container, key, {
    value,
    enumerable: true,
    writable: true,
    configurable: true,
  });
  return value;
}
