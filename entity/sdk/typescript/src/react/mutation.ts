import { useCallback, useEffect, useRef, useState } from "react";
import type { Client } from "../client/client.js";
import type { Page } from "../client/find.js";
import type { CallOptions } from "../client/options.js";
import type { Entity } from "../types/entity.js";
import type { Arguments, HandlerOf, MethodName, ReplyOf, RequestOf } from "../types/signatures.js";
import { type Entry, type Guess, type Store, storeOf } from "./store.js";

/**
 * Changes what the hooks show for a query of one entity, also in the pages of `useFind`. `change`
 * returns a copy, and may run several times.
 */
export type UpdateQuery<E extends Entity> = <N extends MethodName<E, "queries">>(
  query: N,
  key: string,
  change: (
    data: ReplyOf<HandlerOf<E, N>>,
    request: RequestOf<HandlerOf<E, N>>,
  ) => ReplyOf<HandlerOf<E, N>>,
) => void;

/** The result of `useMutation`. */
export interface Mutation<Handler> {
  /** Calls the method. Its failure is also in `error`, so you need not catch it. */
  mutate(key: string, ...args: Arguments<Handler, CallOptions>): Promise<ReplyOf<Handler>>;
  /** Whether a call of `mutate` is in flight. */
  pending: boolean;
  /** Of the latest call that has failed, until the next one starts. */
  error: Error | undefined;
}

/**
 * Calls a method. What `optimistic` updates shows at once, until the watches have the call's write,
 * or until the call fails.
 */
export function useMutation<E extends Entity, N extends MethodName<E, "methods">>(
  client: Client<E>,
  method: N,
  options: {
    optimistic?(update: UpdateQuery<E>, key: string, request: RequestOf<HandlerOf<E, N>>): void;
  } = {},
): Mutation<HandlerOf<E, N>> {
  const store = storeOf(client);
  const [pending, setPending] = useState(0);
  const [failure, setFailure] = useState<{ store: Store; user: number; error: Error }>();
  const latest = useRef(options);
  useEffect(() => {
    latest.current = options;
  });

  const mutate = useCallback(
    (key: string, request?: any, callOptions?: CallOptions) => {
      const { user } = store.nodes;
      setPending((count) => count + 1);
      setFailure(undefined);
      const reply = withGuesses(store, method as string, key, (update) => {
        latest.current.optimistic?.(update as UpdateQuery<any>, key, request);
        return (client as Client<any> as Client).call(method as string, key, request, callOptions);
      });
      void reply
        .catch((error) => setFailure({ store, user, error }))
        .then(() => setPending((count) => count - 1));
      return reply;
    },
    [client, store, method],
  );
  const isOwn = failure?.store === store && failure.user === store.nodes.user;
  return { mutate: mutate as any, pending: pending > 0, error: isOwn ? failure.error : undefined };
}

type Change = (data: any, request: any) => any;

/** Makes a call, and waits until the watches of its key, and those with guesses, have its write. */
async function withGuesses(
  store: Store,
  method: string,
  key: string,
  call: (update: (query: string, key: string, change: Change) => void) => Promise<unknown>,
) {
  const guesses = new Map<Guess, Entry>();
  try {
    const reply = await call((query, queryKey, change) => {
      for (const entry of store.entries.values()) {
        const apply = changeOf(entry, query, queryKey, change);
        if (!apply) continue;
        holdForRebase(store, method, key, entry);
        const guess = { apply, confirmed: false };
        guesses.set(guess, entry);
        entry.addGuess(guess);
      }
    });
    const ofKey = [...store.entries.values()].filter(({ target }) => target.key === key);
    const { completedCalls } = store.nodes;
    await Promise.all(
      [...ofKey, ...guesses.values()].map(({ watcher }) => watcher.sync(completedCalls)),
    );
    for (const guess of guesses.keys()) guess.confirmed = true;
    return reply;
  } finally {
    for (const [guess, entry] of guesses) entry.settle(guess);
  }
}

/** Makes the entity's next calls wait, if the entry needs that. They keep their order. */
function holdForRebase({ nodes, callers }: Store, method: string, key: string, entry: Entry) {
  const place = callers === nodes.callers ? nodes.socket?.enter(method, key, false) : undefined;
  if (place) void Promise.resolve(entry.beforeGuess()).then(() => place.done());
}

/** Returns how the change of a query applies to an entry's data, if it does. */
function changeOf({ target, state }: Entry, query: string, key: string, change: Change) {
  if (target.method === query) {
    return target.key === key ? (data: unknown) => change(data, target.request) : undefined;
  }
  const kind = query.slice(0, query.lastIndexOf("."));
  const isPage =
    target.method === `${kind}.FindStates` && `${kind}.${(target.request as any).query}` === query;
  if (!isPage || !(state.data as Page | undefined)?.entities.some((match) => match.key === key))
    return undefined;
  return (page: Page<any, unknown>) => ({
    ...page,
    entities: page.entities.map((match) =>
      match.key === key ? { ...match, result: change(match.result, undefined) } : match,
    ),
  });
}
