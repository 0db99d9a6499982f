import type { App, Route } from "../app/app.js";
import { EffectError, EntityError, isError } from "../common/errors.js";
import type { Entity } from "./entity.js";

// Taken now, before a test installs fake timers.
const defer = globalThis.setImmediate ?? setTimeout;

/** A field of a request that holds keys of a kind, as the manifest lists it. */
export type ParticipantField = { field: string; kind: string; optional?: boolean };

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
export function handlesOf(app: App, route: Route, request: any, send: Send): object {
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

/** A promise that knows whether anything has awaited it: `await` calls the `then` of a subclass. */
class Reply extends Promise<unknown> {
  awaited = false;

  // biome-ignore lint/suspicious/noThenProperty: it is a promise
  override then(onFulfilled?: any, onRejected?: any): Promise<any> {
    this.awaited = true;
    return super.then(onFulfilled, onRejected);
  }
}

/**
 * The calls of one handler to its participants.
 *
 * Invariant: `settle` succeeds only if all are answered, and the handler has awaited each failed
 * one.
 */
export class ParticipantCalls {
  #pending = new Map<Reply, Promise<unknown>>(); // with the node's answers
  #failures = new Map<Reply, unknown>();
  #count = 0;

  /** Takes the node's answer, and returns the handler's promise for it. */
  add(answer: Promise<unknown>): Promise<unknown> {
    const reply: Reply = new Reply((resolve, reject) => {
      const fail = (cause: unknown) => {
        const error = isError(cause, "CallError")
          ? new EntityError(cause.status, cause.message, cause.data)
          : cause;
        this.#failures.set(reply, error);
        Promise.prototype.then.call(reply, undefined, () => {}); // the handler may await it later
        reject(error);
      };
      answer.finally(() => this.#pending.delete(reply)).then(resolve, fail);
    });
    this.#pending.set(reply, answer);
    this.#count++;
    return reply;
  }

  /**
   * Waits for the calls that the handler has left behind, and throws the first error that it cannot
   * have handled.
   */
  async settle() {
    const count = this.#count;
    const left = [...this.#pending.keys()];
    await Promise.allSettled(this.#pending.values());
    // Lets an abandoned task fail the run with its unhandled rejection.
    await new Promise((resolve) => defer(resolve));
    for (const [reply, error] of this.#failures) {
      if (!reply.awaited || left.includes(reply)) throw error;
    }
    if (this.#count > count || left.some((reply) => reply.awaited)) {
      throw new EffectError(
        "the handler has returned before a task that calls its participants; " +
          "await all of its work first",
      );
    }
  }
}
