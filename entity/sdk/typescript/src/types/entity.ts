// A declared entity, as its clients and its app see it.

import type { Schema } from "./schema.js";

/** A field of a request that holds keys of a kind, as the manifest lists it. */
export type ParticipantField = { field: string; kind: string; optional?: boolean };

/** What an entity can be found by. */
export type IndexValue = string | number;

/** A method or a query, with its options. */
export interface Handler {
  readonly run: (ctx: any, request: unknown, participants: unknown) => any;
  readonly query: boolean;
  readonly internal?: boolean;
  readonly cachedRead?: boolean;
  readonly participants?: readonly ParticipantField[];
  readonly request?: Schema;
  readonly timeout?: string;
  readonly concurrency?: number | "auto";
  readonly attempts?: number;
  readonly backoff?: string;
}

/** A validated index. */
export interface Index {
  readonly name: string;
  readonly version: number;
  readonly value: (state: any) => unknown;
}

/** A validated kind of entity. It holds no per-key state. */
export interface Entity<K extends string = string, S = any, M = any, Q = any, I = any> {
  readonly kind: K;
  readonly state: S;
  readonly storage: "durable" | "memory";
  readonly expire?: string;
  readonly concurrency?: number;
  readonly schema: number;
  /** See {@link Definition.migrate}. */
  readonly migrate?: (state: any, schema: number) => S;
  /** @internal */
  readonly handlers: ReadonlyMap<string, Handler>;
  /** @internal */
  readonly indexes: readonly Index[];
  /** @internal Exists only for the compiler. */
  readonly types?: { methods: M; queries: Q; indexes: I };
}
