import type { Arguments, ReplyOf, Target, TargetName, TimerRequest } from "./types.js";

/** Milliseconds, or a string such as "90s", "1h30m" or "7d". */
export type Duration = number | string;

/** When a timer fires. `cron` has five fields, and `zone` is an IANA name. */
export type Schedule = { after: Duration } | { every: Duration } | { at: Date | string } | { cron: string; zone?: string };

/** Who made a call. `verified` means that a certificate proves the name. */
export interface Caller {
  readonly name: string;
  readonly role: string;
  readonly verified: boolean;
}

/** One call to a query, which reads the last committed state. It fails if it changes that state. */
export interface QueryContext<S> {
  readonly state: S;
  readonly key: string;
  /** Unique per kind, key, call and tick. In a durable kind, it is the same each time that the handler runs for this call. */
  readonly callId: string;
  readonly caller: Caller;
  /** The call's metadata, which includes the trace context. */
  readonly metadata: Readonly<Record<string, string>>;
  /** Aborted when the call is canceled. Its effects are then discarded. */
  readonly signal: AbortSignal;
  /**
   * Waits until the state that this call received is committed, and returns its version: 0 for a new or in-memory
   * entity. Await it before you act on the outside world.
   */
  committed(): Promise<number>;
  /** Calls a query, such as "stock.Level". It throws a CallError if the query fails. */
  query<N extends string>(method: TargetName<N, "queries">, key: string, ...args: Arguments<Target<N>, never>): Promise<ReplyOf<Target<N>>>;
}

/**
 * One call to a method. Its effects are committed together when the handler returns, or not at all. An effect that
 * would be discarded throws an EffectError. K is the kind, and Own the names of its methods.
 */
export interface Context<S, K extends string = any, Own extends string = any> extends QueryContext<S> {
  /** Change it in place, or assign to it. */
  state: S;
  /**
   * A value that you derive from the state and keep in step with it. It is never stored, and can be undefined at the
   * start of any call. Keep no objects of the state in it: each call decodes its own.
   */
  cache: any;
  /** Schedules a call to a method of this entity, such as "Clear". It replaces the timer of that name. */
  setTimer<N extends Own & string>(name: string, method: N, options: Schedule & TimerRequest<K, N>): void;
  cancelTimer(name: string): void;
  /** Sends a message to a method such as "stock.Reserve" after the commit. `after` needs a durable kind. */
  send<N extends string>(method: TargetName<N, "methods">, key: string, ...args: Arguments<Target<N>, { after?: Duration }>): void;
  /** Sends an event to the entity's subscribers after the commit. */
  publish(event: unknown): void;
  /** Sends a transient event to the entity's subscribers at once. Await it to keep pace with the node. */
  emit(event: unknown): Promise<void>;
  /** Deletes the state and all timers. Afterwards, this call can neither change the state nor set a timer. */
  delete(): void;
  /** Sends a provisional part of the reply at once. Await it to keep pace with the caller. */
  chunk(value: unknown): Promise<void>;
}
