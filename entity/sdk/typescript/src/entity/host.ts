import type { Access, Caller } from "../types/context.js";

/** A call, as the node sends it. */
export interface Envelope {
  method: string;
  key: string;
  call_id: string;
  now?: number;
  /** Set if other callers get the result too, unless the handler reads its caller. */
  watched?: boolean;
  caller?: Partial<Caller>;
  /** Set if the caller is a user. With `callers`, it is a call of Authorize about each of them. */
  authorize?: Omit<Access, "request"> & { callers?: Partial<Caller>[] };
  metadata?: Record<string, string>;
  cache?: number;
  request?: unknown;
  schema: number;
  state: unknown;
}

/** The node of one call. Values are passed as JSON text. */
export interface Host {
  /** The token of the call's transaction, once "committed" is answered. */
  readonly transaction?: string;
  /** Reports whether the call's state had exactly this text. */
  isStored(state: string): boolean;
  /** Decodes the call's state again. */
  stored(): unknown;
  /**
   * Resolves once there is room for the value. It throws if too many are waiting, and never
   * rejects.
   */
  push(type: "chunk" | "emit" | "rows", value: string, audience?: string): Promise<void>;
  ask(type: "committed" | "presence" | "query" | "call" | "rows", value: string): Promise<any>;
  late(error: Error): void;
}

/** The JSON text of a successful run's `done`, and the cache that it leaves. */
export interface Result {
  text: string;
  cache?: unknown;
}
