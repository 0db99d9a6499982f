// Derives the types of calls from the definitions of entities.
import type { Entity, IndexValue } from "./entity.js";
import type { Kinds } from "./index.js";
import type { InputOf } from "./schema.js";

type AnyHandler = (request: any) => any;
type IsAny<T> = 0 extends 1 & T ? true : false;
type Group = "methods" | "queries";

/** The handlers H as their callers see them: without the context, and with the input of their schema in R. */
export type Signatures<H, R> = {
  [N in keyof H]: H[N] extends (ctx: any, ...args: infer Args) => infer Reply
    ? (request: N extends keyof R ? InputOf<R[N]> : Args extends [] ? unknown : Args[0]) => Reply
    : never;
};

/** The types of the values of the indexes I, by name. */
export type IndexValues<I> = { [N in keyof I]: I[N] extends ((state: any) => infer V) | { value: (state: any) => infer V } ? NonNullable<V> : never };

/** The IndexValues of the kind K among the entities E. */
export type IndexesOf<E, K> =
  E extends Entity<infer Kind, any, any, any, infer I> ? (K extends Kind ? (IsAny<I> extends true ? Record<string, IndexValue> : I) : never) : never;

type NamesIn<E, G extends Group> = E extends Entity<any, any, infer M, infer Q> ? (G extends "methods" ? keyof M : keyof Q) & string : never;
type Member<E, N> = E extends Entity<any, any, infer M, infer Q> ? (IsAny<M> extends true ? AnyHandler : (M & Q)[N & keyof (M & Q)]) : never;

/** The methods and queries of the entities E, such as "counter.Add". */
export type MethodName<E, G extends Group = Group> = E extends Entity<infer K> ? (string extends K ? string : `${K}.${NamesIn<E, G>}`) : never;

export type HandlerOf<E, Name> =
  E extends Entity<infer K> ? (string extends K ? AnyHandler : Name extends `${K}.${infer N}` ? Member<E, N> : never) : never;

// The following types look up only the kind that a call names. A union of all Kinds would include the caller's own,
// whose type is still being inferred if the handler returns what a query has replied.
type Locate<Name, Prefix extends string = ""> = Name extends `${infer Head}.${infer Rest}`
  ? Rest extends `${string}.${string}`
    ? Locate<Rest, `${Prefix}${Head}.`>
    : Kinds extends Record<`${Prefix}${Head}`, infer E>
      ? [kind: `${Prefix}${Head}`, entity: E, method: Rest]
      : unknown
  : unknown;

/** Name if it is valid, and otherwise the valid names, which the compiler then shows. */
export type TargetName<Name, G extends Group> = Name extends Choices<Name, G> ? Name : NoInfer<Choices<Name, G>>;

type Choices<Name, G extends Group> = [keyof Kinds] extends [never]
  ? string
  : Locate<Name> extends [infer K extends string, infer E, unknown]
    ? `${K}.${NamesIn<E, G>}`
    : `${keyof Kinds}.…`;

/** The handler of a full name in Kinds. */
export type Target<Name> = Name extends unknown ? (Locate<Name> extends [unknown, infer E, infer N] ? Member<E, N> : AnyHandler) : never;

export type TimerRequest<K extends string, N extends string> = RequestOption<string extends K ? any : RequestOf<Target<`${K}.${N}`>>>;
type RequestOption<Request> = undefined extends Request ? { request?: Request } : { request: Request };

/** A request that each of the handlers H accepts. */
export type RequestOf<H> = [H] extends [(request: infer Request) => unknown] ? Request : never;

export type ReplyOf<H> = H extends (...args: any) => infer R
  ? IsAny<R> extends true
    ? any
    : R extends AsyncGenerator<any, infer Reply> | Generator<any, infer Reply>
      ? Reply
      : Awaited<R>
  : never;

export type ChunkOf<H> = H extends (...args: any) => AsyncGenerator<infer Chunk> | Generator<infer Chunk> ? (unknown extends Chunk ? any : Chunk) : any;

/** The request and the options. The request is optional if its type admits undefined. */
export type Arguments<H, Options> =
  undefined extends RequestOf<H> ? [request?: RequestOf<H>, options?: Options] : [request: RequestOf<H>, options?: Options];
