// The harness's model of the node's transactions. The cases of sdk/conformance keep the two alike.
import type { App, Route } from "../app/app.js";
import { EntityError, isDeliberate, problemOf } from "../common/errors.js";
import { stringify } from "../common/json.js";
import type { Caller } from "../entity/context.js";
import type { Entity } from "../entity/entity.js";
import { keysIn } from "../entity/participants.js";
import { Table } from "./rows.js";

const maxParticipants = 100;
const maxKey = 1024; // bytes
const maxCommit = 16 << 20;

const codes: Record<number, string> = {
  401: "Unauthenticated",
  403: "PermissionDenied",
  404: "NotFound",
  408: "DeadlineExceeded",
  409: "AlreadyExists",
  412: "FailedPrecondition",
  413: "ResourceExhausted",
  429: "ResourceExhausted",
  499: "Canceled",
  501: "Unimplemented",
  502: "Unavailable",
  503: "Unavailable",
  504: "DeadlineExceeded",
};

/** An entity at one version. It never changes. */
export interface Snapshot {
  readonly state?: { text: string; schema: number };
  readonly rows: Table;
  readonly version: number;
}

/**
 * The effects of one call on its entity and its participants. Invariant: only its own runs see them
 * before `commit`.
 */
export class Draft {
  #deleted = new Set<object>();
  #stateSizes = new Map<object, number>(); // only an entity's last state counts
  #size = 0;
  #actions: (() => void)[] = [];
  #turn: Promise<unknown> = Promise.resolve();

  constructor(
    private readonly snapshots: Map<object, Snapshot>,
    readonly caller?: Partial<Caller>,
  ) {}

  snapshot(entity: object): Snapshot {
    return this.snapshots.get(entity)!;
  }

  /** Runs a call to a participant after the earlier ones. */
  inTurn(call: () => Promise<unknown>): Promise<unknown> {
    this.#turn = this.#turn.then(call, call);
    return this.#turn;
  }

  /**
   * Adds a run's result and rows, and returns the entity's new snapshot. If it throws, it has added
   * nothing.
   */
  stage(
    entity: object,
    name: string,
    { state, schema, reply, ...effects }: any,
    rows: Table,
  ): Snapshot {
    const before = this.snapshot(entity);
    const written = state === undefined ? undefined : { text: stringify(state), schema };
    const writes = written !== undefined || rows.changed;
    if (
      this.#deleted.has(entity) &&
      !effects.delete &&
      (writes || effects.publish || effects.timers?.length)
    ) {
      throw new EntityError(
        412,
        `this transaction has deleted ${name}, so it cannot write it again; ` +
          "reset its state instead",
      );
    }
    const oldSize = this.#stateSizes.get(entity) ?? 0;
    const newSize = written ? Buffer.byteLength(written.text) : oldSize;
    const size = this.#size + newSize - oldSize + rows.size + Buffer.byteLength(stringify(effects));
    if (size > maxCommit) {
      throw new EntityError(
        429,
        `the commit is too large: ${size} bytes with ${name}; want at most ${maxCommit}`,
      );
    }
    this.#size = size;
    this.#stateSizes.set(entity, newSize);
    if (effects.delete) {
      this.#deleted.add(entity);
      this.snapshots.set(entity, { rows: new Table(), version: 0 });
    } else if (writes) {
      this.snapshots.set(entity, {
        state: written ?? before.state,
        rows,
        version: before.version + 1,
      });
    }
    return this.snapshot(entity);
  }

  onCommit(action: () => void) {
    this.#actions.push(action);
  }

  commit() {
    for (const action of this.#actions) action();
  }
}

/** Returns the distinct participants that a request names, or throws the node's error. */
export function participantsOf(
  app: App,
  { name, entity: own, handler }: Route,
  ownKey: string,
  request: any,
): [Entity, key: string][] {
  const found = new Map<string, [Entity, string]>();
  for (const participant of handler.participants ?? []) {
    const { field, kind } = participant;
    const entity = app.entity(kind);
    if (!entity) {
      throw new EntityError(
        501,
        `${name} has participants of the kind ${kind}, which the harness does not serve; ` +
          "add it to the option entities",
      );
    }
    if (entity.storage === "memory") {
      throw new EntityError(
        412,
        `${name} has participants of the kind ${kind}, which is in memory; make it durable`,
      );
    }
    for (const key of keysIn(request, participant) ?? []) {
      if (typeof key !== "string" || !key || Buffer.byteLength(key) > maxKey) {
        throw new EntityError(
          400,
          `${name}: the field "${field}" must hold the key of a participant, ` +
            `or a list of keys; a key is a string of 1 to ${maxKey} bytes`,
        );
      }
      if (entity === own && key === ownKey && !handler.query) {
        throw new EntityError(
          400,
          `${name}: ${kind} "${key}" cannot be its own participant; name another key`,
        );
      }
      found.set(`${kind} ${key}`, [entity, key]);
    }
  }
  if (found.size > maxParticipants) {
    throw new EntityError(
      400,
      `${name} has ${found.size} participants; ` +
        `want at most ${maxParticipants}, so use several calls or messages`,
    );
  }
  return [...found.values()];
}

/**
 * Returns a handler's error as another entity gets it. That hides an unexpected error's message, so
 * this logs it, as an app does.
 */
export function failureOf(method: string, error: unknown) {
  if (!isDeliberate(error)) console.error(`${method} failed:`, error);
  const problem = problemOf(error);
  return {
    ...problem,
    code: codes[problem.status] ?? (problem.status < 500 ? "InvalidArgument" : "Internal"),
  };
}
