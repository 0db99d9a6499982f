import { EntityError } from "../common/errors.js";
import { parse, stringify } from "../common/json.js";
import type { Entity } from "./entity.js";

/** Returns the state that a handler sees: the initial one, or the stored one in the current schema. */
export function loadState(
  entity: Entity,
  { state, schema }: { state: unknown; schema: number },
): unknown {
  if (schema === 0) return parse(stringify(entity.state));
  if (schema > entity.schema) {
    throw new EntityError(
      503,
      `the state has schema ${schema}, and this version of ${entity.kind} knows only up to ${entity.schema}`,
    );
  }
  if (schema === entity.schema) return state;
  const migrated = entity.migrate!(state, schema);
  if (migrated === undefined) throw new TypeError(`${entity.kind}: migrate returned no state`);
  return parse(stringify(migrated, "state")); // it may hold objects that migrate shares between entities
}

/** Returns the objects and arrays of a decoded value. */
export function containersOf(value: any, found: object[] = []): object[] {
  if (typeof value !== "object" || value === null) return found;
  found.push(value);
  if (Array.isArray(value)) for (let i = 0; i < value.length; i++) containersOf(value[i], found);
  else for (const key in value) containersOf(value[key], found);
  return found;
}

/** Reports whether an error is the engine's refusal to change a frozen object. */
export function isFrozenError(error: any): boolean {
  return (
    error?.name === "TypeError" &&
    /read.?only property|not extensible|Cannot (delete|redefine) property|Cannot (add|remove)/.test(
      error.message,
    )
  );
}

/** Returns a view of a value that calls `refuse` for any change, at any depth. */
export function readOnly(value: any, refuse: () => never): any {
  if (typeof value !== "object" || value === null) return value;
  // A proxy of a frozen object could not return views of its members, so the target is a copy.
  const copy = Array.isArray(value)
    ? value.map((member) => readOnly(member, refuse))
    : Object.fromEntries(
        Object.entries(value).map(([key, member]) => [key, readOnly(member, refuse)]),
      );
  return new Proxy(copy, { set: refuse, defineProperty: refuse, deleteProperty: refuse });
}
