import { EntityError, isError } from "../common/errors.js";
import type { Entity, ParticipantField } from "../types/entity.js";
import type { Route, Routes } from "./route.js";

/**
 * Returns what the field holds, unchecked, or undefined if it is optional and names no participant.
 */
export function keysIn(request: any, { field, optional }: ParticipantField): unknown[] | undefined {
  const value = request?.[field] ?? "";
  return optional && value === "" ? undefined : [value].flat();
}

/** Sends a call of a handle. */
type Send = (
  call: { method: string; key: string; request: unknown },
  isQuery: boolean,
) => Promise<unknown>;

/** Returns the handler's third argument. The node has checked the kinds and the keys. */
export function handlesOf(app: Routes, route: Route, request: any, send: Send): object {
  const fields = route.handler.participants!.map((participant) => {
    const { field, kind } = participant;
    const entity = app.entity(kind);
    if (!entity) {
      throw new EntityError(
        501,
        `${route.name} has participants of the kind ${kind}, which this app does not serve`,
      );
    }
    if (!keysIn(request, participant)) return [field, undefined];
    const keys: string | string[] = request[field];
    const handle = (key: string) => handleOf(entity, key, send);
    const handles = Array.isArray(keys) ? keys.map(handle) : handle(keys);
    return [field, guardShape(handles, entity, `${route.name}: the field "${field}"`)];
  });
  return Object.fromEntries(fields);
}

function handleOf({ kind, handlers }: Entity, key: string, send: Send): object {
  const handle: Record<string, unknown> = {};
  for (const [name, { query }] of handlers) {
    handle[name] = (request: unknown) => send({ method: `${kind}.${name}`, key, request }, query);
  }
  return Object.assign(handle, { key });
}

/**
 * Wraps a field's handle, or its array of them, so that using it as the other blames the request.
 */
function guardShape(handles: object, { handlers }: Entity, where: string): object {
  const isList = Array.isArray(handles);
  return new Proxy(handles, {
    get(target: any, name) {
      if (name in target) return target[name];
      if (isList && (name === "key" || handlers.has(name as string))) {
        throw new EntityError(400, `${where} must hold one key, not a list`);
      }
      if (!isList && (name in Array.prototype || /^\d+$/.test(String(name)))) {
        throw new EntityError(400, `${where} must hold a list of keys, not one key`);
      }
    },
  });
}

/** Throws the failure of a participant's call as that participant has thrown it. */
export function rethrow(cause: unknown): never {
  if (!isError(cause, "CallError")) throw cause;
  throw new EntityError(cause.status, cause.message, cause.data);
}
