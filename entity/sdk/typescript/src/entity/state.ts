import { EntityError, JsonError, markPermanent } from "../common/errors.js";
import { parse, pathSegment, stringify } from "../common/json.js";
import type { Entity } from "../types/entity.js";
import type { Envelope, Host } from "./host.js";

/**
 * One run's copy of its entity's state.
 *
 * Invariant: without a baseline, the state was loaded as it is stored.
 */
export class WorkingState {
  value: unknown;
  // Excludes the objects that the handler adds, because it may share them with other code.
  #decoded: object[];
  // The unchanged state, if that is not the stored one: the initial, migrated or deleted state.
  #baseline?: string;

  constructor(entity: Entity, call: Envelope) {
    this.value = loadState(entity, call);
    this.#decoded = containersOf(this.value);
    if (call.schema !== entity.schema) this.markUnchanged();
  }

  /** Makes `differs` compare with the current value. */
  markUnchanged() {
    this.#baseline = stringify(this.value, "state");
  }

  /** Reports whether the state has changed, given its JSON text. */
  differs(text: string, host: Host, inQuery: boolean): boolean {
    if (this.#baseline !== undefined) return text !== this.#baseline;
    if (host.isStored(text)) return false;
    // Another encoder may have spelled the same state differently. That costs a method one write,
    // but must not fail a query.
    return !inQuery || text !== stringify(host.stored());
  }

  /** Makes a late change throw, even through a reference that a task has kept. */
  freeze() {
    for (const container of this.#decoded) Object.freeze(container);
    this.#decoded = [];
  }
}

/**
 * Returns the state that a handler sees: the initial one, or the stored one in the current schema.
 */
export function loadState(
  entity: Entity,
  { state, schema }: { state: unknown; schema: number },
): unknown {
  if (schema === 0) return parse(stringify(entity.state));
  if (schema > entity.schema) {
    throw new EntityError(
      503,
      `the state has schema ${schema}, ` +
        `and this version of ${entity.kind} knows only up to ${entity.schema}`,
    );
  }
  if (schema === entity.schema) {
    const missing = missingMember(entity, state);
    if (missing === undefined) return state;
    // Another version of the app may read it, so messages must be retried.
    throw new EntityError(
      503,
      `the stored state of ${entity.kind} lacks ${missing}, which the initial state has; ` +
        "raise the schema, and add the member in migrate",
    );
  }
  const migrated: any = entity.migrate!(state, schema);
  if (typeof migrated?.then === "function") {
    Promise.resolve(migrated).catch(() => {}); // an unhandled rejection would end the process
    throw new TypeError(`${entity.kind}: migrate must not be async; return the state itself`);
  }
  if (migrated === undefined || (migrated === null && state !== null)) {
    throw new TypeError(`${entity.kind}: migrate returned no state`);
  }
  try {
    // It may hold objects that migrate shares between entities.
    return parse(encodeState(entity, migrated));
  } catch (error) {
    throw markPermanent(error, false); // the call is not at fault, and a deploy can fix migrate
  }
}

/** Returns the JSON of a state that is to be stored. It throws if loadState would refuse that. */
export function encodeState(entity: Entity, state: unknown): string {
  const missing = missingMember(entity, state);
  if (missing === undefined) return stringify(state, "state");
  throw markPermanent(
    new JsonError(
      `${missing}: the initial state has this member, so every state needs it; ` +
        "set it to null, or remove it from the initial state",
    ),
  );
}

/** Returns the path of a top-level member of the initial state that another object lacks. */
function missingMember({ state: initial }: Entity, state: any): string | undefined {
  if (!isObject(initial) || !isObject(state)) return undefined;
  for (const key in initial) {
    if (state[key] === undefined || !Object.hasOwn(state, key)) return `state${pathSegment(key)}`;
  }
  return undefined;
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Returns the objects and arrays of a decoded value. */
function containersOf(value: any, found: object[] = []): object[] {
  if (typeof value !== "object" || value === null) return found;
  found.push(value);
  if (Array.isArray(value)) {
    for (let i = 0; i < value.length; i++) containersOf(value[i], found);
  } else {
    for (const key in value) containersOf(value[key], found);
  }
  return found;
}

const frozenMessage =
  /read.?only property|not extensible|Cannot (delete|redefine) property|Cannot (add|remove)/;

/** Reports whether an error is the engine's refusal to change a frozen object. */
export function isFrozenError(error: any): boolean {
  return error?.name === "TypeError" && frozenMessage.test(error.message);
}

/** Returns a view of a value that calls `refuse` for any change, at any depth. */
export function readOnly(value: any, refuse: () => never): any {
  if (typeof value !== "object" || value === null) return value;
  // A proxy of a frozen object could not return views of its members, so the target is a copy.
  const view = (member: unknown) => readOnly(member, refuse);
  const copy = Array.isArray(value)
    ? value.map(view)
    : Object.fromEntries(Object.entries(value).map(([key, member]) => [key, view(member)]));
  return new Proxy(copy, { set: refuse, defineProperty: refuse, deleteProperty: refuse });
}
