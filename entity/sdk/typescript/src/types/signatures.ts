// Derives the types of calls from the definitions of entities.

import type { Entity, IndexValue } from "./entity.js";
import type { InputOf } from "./schema.js";

// biome-ignore lint/complexity/noBannedTypes: it vanishes from intersections
export type Empty = {};

type AnyHandler = (request: any) => any;
type IsAny<T> = 0 extends 1 & T ? true : false;
type Group = "methods" | "queries";

/**
 * The handlers H as their callers see them: without the context, and with the input of their schema
 * in R.
 */
export type Signatures<H, R> = {
  [N in keyof H]: H[N] extends (ctx: any, ...args: infer Args) => infer Reply
    ? (request: N extends keyof R ? InputOf<R[N]> : Args extends [] ? unknown : Args[0]) => Reply
    : never;
};

/** The types of the values of the indexes I, by name. */
export type IndexValues<I> = {
  [N in keyof I]: I[N] extends ((state: any) => infer V) | { value: (state: any) => infer V }
    ? NonNullable<V>
    : never;
};

/** The IndexValues of the kind K among the entities E. */
export type IndexesOf<E, K> =
  E extends Entity<infer Kind, any, any, any, infer I>
    ? K extends Kind
      ? IsAny<I> extends true
        ? Record<string, IndexValue>
        : I
      : never
    : never;

type NamesIn<E, G extends Group> =
  E extends Entity<any, any, infer M, infer Q>
    ? (G extends "methods" ? keyof M : keyof Q) & string
    : never;
type Member<E, N> =
  E extends Entity<any, any, infer M, infer Q>
    ? IsAny<M> extends true
      ? AnyHandler
      : (M & Q)[N & keyof (M & Q)]
    : never;

/** The methods and queries of the entities E, such as "counter.Add". */
export type MethodName<E, G extends Group = Group> =
  E extends Entity<infer K> ? (string extends K ? string : `${K}.${NamesIn<E, G>}`) : never;

/** The queries of the kind K among the entities E, without that prefix. */
export type QueryName<E, K> =
  E extends Entity<infer Kind> ? (K extends Kind ? NamesIn<E, "queries"> : never) : never;

export type HandlerOf<E, Name> =
  E extends Entity<infer K>
    ? string extends K
      ? AnyHandler
      : Name extends `${K}.${infer N}`
        ? Member<E, N>
        : never
    : never;

// The following types look up only the kind that a call names. A union of all Kinds would include
// the caller's own, whose type is still being inferred if the handler returns what a query has
// replied.
type Locate<Name, Prefix extends string = ""> = Name extends `${infer Head}.${infer Rest}`
  ? Rest extends `${string}.${string}`
    ? Locate<Rest, `${Prefix}${Head}.`>
    : Kinds extends Record<`${Prefix}${Head}`, infer E>
      ? [kind: `${Prefix}${Head}`, entity: E, method: Rest]
      : unknown
  : unknown;

/** Name if it is valid, and otherwise the valid names, which the compiler then shows. */
export type TargetName<Name, G extends Group> =
  Name extends Choices<Name, G> ? Name : NoInfer<Choices<Name, G>>;

type Choices<Name, G extends Group> = [keyof Kinds] extends [never]
  ? string
  : Locate<Name> extends [infer K extends string, infer E, unknown]
    ? `${K}.${NamesIn<E, G>}`
    : `${keyof Kinds}.…`;

/** The handler of a full name in Kinds. */
export type Target<Name> = Name extends unknown
  ? Locate<Name> extends [unknown, infer E, infer N]
    ? Member<E, N>
    : AnyHandler
  : never;

export type TimerRequest<K extends string, N extends string> = RequestOption<
  string extends K ? any : RequestOf<Target<`${K}.${N}`>>
>;
type RequestOption<Request> = undefined extends Request
  ? { request?: Request }
  : { request: Request };

/** The method To of the kind K, if it accepts the outcome of the handler H. */
export type ReplyTo<K extends string, To extends string, H> = To extends unknown
  ? Outcome<RequestOf<H>, ReplyOf<H>> extends (
      string extends K
        ? any
        : RequestOf<Target<`${K}.${To}`>>
    )
    ? To
    : {
        error: "the replyTo method must take the Outcome of this request and reply";
        request: RequestOf<H>;
        reply: ReplyOf<H>;
      }
  : never;

/**
 * The handle of a participant of the kind E, such as `Participant<typeof stock>`. A failed call
 * throws an EntityError.
 */
export type Participant<E = Entity> = { readonly key: string } & {
  readonly [N in NamesIn<E, Group>]: string extends N ? any : Stub<Member<E, N>>;
};

type Stub<H> = (
  ...args: undefined extends RequestOf<H> ? [request?: RequestOf<H>] : [request: RequestOf<H>]
) => Promise<ReplyOf<H>>;

/**
 * A handle of the kind K in its own definition, where only its Names and its schemas R are inferred
 * yet.
 */
export type OwnHandle<K extends string, Names extends string, R> = { readonly key: string } & {
  readonly [N in Names]: Stub<
    K extends keyof Kinds
      ? Target<`${K}.${N}`>
      : N extends keyof R
        ? (request: InputOf<R[N]>) => any
        : AnyHandler
  >;
};

/** The handles for a handler's participant Fields, in the kind K whose handle is Own. */
export type Handles<Fields, Request, K, Own> = {
  [F in keyof Fields as FieldName<F>]:
    | Shaped<
        HandleOf<Fields[F], K, Own>,
        FieldName<F> extends keyof Request ? NonNullable<Request[FieldName<F>]> : unknown
      >
    | (F extends `${string}?` ? undefined : never);
};

type FieldName<F> = F extends `${infer Name}?` ? Name : F;

// Another kind's name is not looked up in Kinds, because two kinds that name each other could then
// not be inferred.
type HandleOf<Kind, K, Own> = Kind extends K
  ? Own
  : Participant<Kind extends string ? Entity : Kind>;

// The compiler types a handler's third parameter before it reads the annotation of the second. So
// only a schema can tell a key from a list.
type Shaped<Handle, Keys> = unknown extends Keys
  ? Handle & Handle[]
  : Keys extends string
    ? Handle
    : Handle[];

/**
 * Constrains the participants P to the Names, and to the fields that hold keys in the requests of
 * the Signatures H.
 */
export type ValidParticipants<P, Names, H> = {
  [N in keyof P]: N extends Names
    ? { [F in keyof P[N]]: KeyField<N extends keyof H ? RequestOf<H[N]> : unknown, F> }
    : never;
};

type KeyField<Request, F extends PropertyKey> = unknown extends Request
  ? unknown
  : [F extends `${string}?` ? Present<Request> : Request] extends [
        Record<FieldName<F> & PropertyKey, string | readonly string[]>,
      ]
    ? unknown
    : {
        error: "the request must have this field, with a key or a list of keys; append ? to the name of an optional one";
      };

type Present<Request> = {
  [F in keyof NonNullable<Request>]-?: NonNullable<NonNullable<Request>[F]>;
};

/** A request that each of the handlers H accepts. */
export type RequestOf<H> = [H] extends [(request: infer Request) => unknown] ? Request : never;

export type ReplyOf<H> = H extends (...args: any) => infer R
  ? IsAny<R> extends true
    ? any
    : R extends AsyncGenerator<any, infer Reply> | Generator<any, infer Reply>
      ? Reply
      : Awaited<R>
  : never;

export type ChunkOf<H> = H extends (
  ...args: any
) => AsyncGenerator<infer Chunk> | Generator<infer Chunk>
  ? unknown extends Chunk
    ? any
    : Chunk
  : any;

/** The request and the options. The request is optional if its type admits undefined. */
export type Arguments<H, Options> =
  undefined extends RequestOf<H>
    ? [request?: RequestOf<H>, options?: Options]
    : [request: RequestOf<H>, options?: Options];

/**
 * What the `replyTo` method of a message receives: the message, with its reply or its final
 * failure. One that would exceed the limit on a request is `truncated`, and has neither `reply` nor
 * `data`.
 */
export type Outcome<Request = any, Reply = any> = {
  id: string;
  method: string;
  key: string;
  request: Request;
} & (
  | { reply: Reply; error?: undefined; truncated?: undefined }
  | { reply?: undefined; error?: undefined; truncated: true }
  | {
      reply?: undefined;
      error: { status: number; code: string; detail: string; data?: unknown };
      truncated?: true;
    }
);

/**
 * Your kinds by name, with which the compiler checks `ctx.send`, `ctx.query` and `ctx.setTimer`.
 * Give the type `Entity` to a kind that is written in another language.
 *
 *     declare module "meshnode" {
 *       interface Kinds { cart: typeof cart; stock: typeof stock }
 *     }
 */
// biome-ignore lint/suspicious/noEmptyInterface: apps add to it
export interface Kinds {}
