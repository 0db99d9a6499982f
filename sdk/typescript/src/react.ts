"use client";
import { useCallback, useEffect, useMemo, useState } from "react";
import type { Client } from "./client/client.js";
import { backoff, isTransient } from "./client/retry.js";
import type { Notice, PresenceNotice, Subscription } from "./client/subscription.js";
import { isError } from "./common/errors.js";
import { stringify } from "./common/json.js";
import type { Entity } from "./entity/entity.js";
import type { HandlerOf, MethodName, ReplyOf, RequestOf } from "./entity/types.js";

type Update = Notice | PresenceNotice | { type: "error"; error: Error };

/**
 * A subscription that hooks share. It is in `feeds` from its first listener until its last, or
 * until it fails.
 */
interface Feed {
  subscription: Subscription;
  listeners: Set<(update: Update) => void>;
  presence?: PresenceNotice;
  values: Map<object, unknown>; // by hook, oldest first
  close(): void;
}

const feeds = new WeakMap<object, Map<string, Feed>>();
const nobody: never[] = [];
const minRetryDelay = 2000; // milliseconds

/**
 * Listens to an entity until `signal` aborts. Queries and presence have a feed each, so that
 * queries get no cursors.
 */
function listen(
  client: Client<any>,
  kind: string,
  key: string,
  presence: unknown,
  signal: AbortSignal,
  listener: (update: Update) => void,
): Feed {
  const open = feeds.get(client) ?? new Map<string, Feed>();
  const name = JSON.stringify([kind, key, presence === undefined]);
  const forget = () => {
    if (open.get(name) === feed) open.delete(name);
  };
  const feed: Feed = open.get(name) ?? openFeed(client, kind, key, presence, forget);
  feeds.set(client, open.set(name, feed));
  feed.listeners.add(listener);
  if (feed.presence) listener(feed.presence);
  signal.addEventListener("abort", () => {
    feed.listeners.delete(listener);
    // An effect that runs again keeps its feed.
    queueMicrotask(() => {
      if (feed.listeners.size === 0) feed.close();
    });
  });
  return feed;
}

function openFeed(
  client: Client<any>,
  kind: string,
  key: string,
  presence: unknown,
  forget: () => void,
): Feed {
  const stop = new AbortController();
  const subscription = client.subscribe(kind, key, { presence, signal: stop.signal });
  const feed: Feed = {
    subscription,
    listeners: new Set(),
    values: new Map(),
    close() {
      forget();
      stop.abort();
    },
  };
  void (async () => {
    try {
      for await (const notice of subscription) {
        if (notice.type === "presence") feed.presence = notice;
        for (const listener of feed.listeners) listener(notice);
      }
    } catch (error: any) {
      for (const listener of feed.listeners) listener({ type: "error", error });
    }
    feed.close();
  })();
  return feed;
}

/**
 * Calls a query, and again after the entity's published events and after reconnects. An error keeps
 * the last `data`.
 */
export function useQuery<E extends Entity, N extends MethodName<E, "queries">>(
  client: Client<E>,
  query: N,
  key: string,
  ...[request]: undefined extends RequestOf<HandlerOf<E, N>>
    ? [request?: RequestOf<HandlerOf<E, N>>]
    : [request: RequestOf<HandlerOf<E, N>>]
): { data: ReplyOf<HandlerOf<E, N>> | undefined; error: Error | undefined; loading: boolean } {
  const requestText = request === undefined ? "" : stringify(request, "request");
  // The state names its target, so that no render shows the data of a previous key.
  // biome-ignore lint/correctness/useExhaustiveDependencies: only the identity matters
  const target = useMemo(() => ({}), [client, query, key, requestText]);
  const [state, setState] = useState<{ target?: object; data?: any; error?: Error }>({});
  // biome-ignore lint/correctness/useExhaustiveDependencies: the target changes with them
  useEffect(() => {
    const stop = new AbortController();
    let data: unknown;
    let refused: Error | undefined;
    let retry: ReturnType<typeof setTimeout> | undefined;
    let stale = false;
    let running = false;
    const show = (error = refused) => {
      if (!stop.signal.aborted) setState({ target, data, error });
    };
    const refresh = async () => {
      stale = true;
      while (stale && !running && !stop.signal.aborted) {
        stale = false;
        running = true;
        clearTimeout(retry);
        try {
          data = await (client as Client<any> as Client).call(query as string, key, request, {
            signal: stop.signal,
          });
          show();
        } catch (error: any) {
          show(error);
          if (isError(error, "CallError") && (isTransient(error, true) || error.status === 504)) {
            retry = setTimeout(refresh, backoff(0, Math.max(error.retryAfter ?? 0, minRetryDelay)));
          }
        }
        running = false;
      }
    };
    const kind = query.slice(0, query.lastIndexOf("."));
    listen(client, kind, key, undefined, stop.signal, (update) => {
      if (update.type === "error") {
        refused = update.error;
        show();
      } else if (update.type !== "presence" && !update.transient) {
        void refresh();
      }
    });
    void refresh();
    return () => stop.abort();
  }, [target]);
  return state.target === target
    ? { data: state.data, error: state.error, loading: false }
    : { data: undefined, error: undefined, loading: true };
}

/**
 * Joins an entity's presence, or with null observes it. A client has one entry per entity, which
 * its hooks share.
 */
export function usePresence<P = any>(
  client: Client<any>,
  kind: string,
  key: string,
  initial: P | null = null,
): [
  everyone: PresenceNotice<P>["presence"],
  setMine: (value: P | null) => void,
  error: Error | undefined,
] {
  // biome-ignore lint/correctness/useExhaustiveDependencies: `initial` applies once per entity
  const target = useMemo<{ value: P | null; feed?: Feed }>(
    () => ({ value: initial }),
    [client, kind, key],
  );
  const [state, setState] = useState<{
    target?: object;
    everyone: PresenceNotice<P>["presence"];
    error?: Error;
  }>({ everyone: nobody });
  // biome-ignore lint/correctness/useExhaustiveDependencies: the target changes with them
  useEffect(() => {
    const stop = new AbortController();
    const feed = listen(client, kind, key, target.value, stop.signal, (update) => {
      if (update.type === "presence") setState({ target, everyone: update.presence });
      if (update.type === "error") setState({ target, everyone: nobody, error: update.error });
    });
    target.feed = feed;
    share(feed, target, target.value);
    return () => {
      target.feed = undefined;
      stop.abort();
      queueMicrotask(() => {
        if (!target.feed) share(feed, target, null);
      });
    };
  }, [target]);
  const setMine = useCallback(
    (value: P | null) => {
      target.value = value;
      if (target.feed) share(target.feed, target, value);
    },
    [target],
  );
  return state.target === target
    ? [state.everyone, setMine, state.error]
    : [nobody, setMine, undefined];
}

/** Sets or withdraws a hook's value. The entry has the latest one that remains. */
function share(feed: Feed, hook: object, value: unknown) {
  feed.values.delete(hook);
  if (value !== null) feed.values.set(hook, value);
  if (feed.listeners.size > 0) {
    feed.subscription.setPresence([...feed.values.values()].at(-1) ?? null);
  }
}
