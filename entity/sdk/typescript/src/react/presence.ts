import { useCallback, useEffect, useMemo, useState } from "react";
import { type Client, nodesOf } from "../client/client.js";
import { backoff, sleep } from "../client/retry.js";
import type { PresenceNotice, Subscription } from "../client/subscription.js";

interface Snapshot {
  everyone: PresenceNotice["presence"];
  error?: Error;
}

const nobody: never[] = [];
const refusalDelay = 1000; // milliseconds
const feeds = new WeakMap<object, Map<string, Feed>>();

/** A subscription that hooks share. It is in `feeds` from its first listener until its last. */
class Feed {
  readonly listeners = new Set<(snapshot: Snapshot) => void>();
  readonly stop = new AbortController();
  snapshot: Snapshot | undefined;
  #values = new Map<object, unknown>(); // by hook, oldest first
  #subscription: Subscription | undefined;

  /** Sets or withdraws a hook's value. The entry has the latest one that remains. */
  share(hook: object, value: unknown) {
    this.#values.delete(hook);
    if (value !== null) this.#values.set(hook, value);
    try {
      if (this.listeners.size > 0) this.#subscription?.setPresence(this.#value);
    } catch (error: any) {
      this.#publish({ everyone: this.snapshot?.everyone ?? nobody, error });
    }
  }

  /** Subscribes again after a refusal, which may pass. It rejects after `stop`. */
  async follow(client: Client<any>, kind: string, key: string) {
    const { signal } = this.stop;
    while (!client[nodesOf].closed) {
      try {
        this.#subscription = client.subscribe(kind, key, { presence: this.#value, signal });
        for await (const notice of this.#subscription) {
          if (notice.type === "presence") this.#publish({ everyone: notice.presence });
        }
      } catch (error: any) {
        this.#publish({ everyone: nobody, error });
      }
      await sleep(backoff(0, refusalDelay), signal);
    }
  }

  get #value() {
    return [...this.#values.values()].at(-1) ?? null;
  }

  #publish(snapshot: Snapshot) {
    this.snapshot = snapshot;
    for (const listener of this.listeners) listener(snapshot);
  }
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
  const [state, setState] = useState<Snapshot & { target?: object }>({ everyone: nobody });
  // biome-ignore lint/correctness/useExhaustiveDependencies: the target changes with them
  useEffect(() => {
    const open = feeds.get(client) ?? new Map<string, Feed>();
    const name = JSON.stringify([String(kind), String(key)]);
    const feed = open.get(name) ?? new Feed();
    const listener = (snapshot: Snapshot) => setState({ target, ...snapshot });
    feed.listeners.add(listener);
    feed.share(target, target.value);
    if (feed.snapshot) listener(feed.snapshot);
    if (!open.has(name)) feed.follow(client, kind, key).catch(() => {});
    feeds.set(client, open.set(name, feed));
    target.feed = feed;
    return () => {
      target.feed = undefined;
      feed.listeners.delete(listener);
      // An effect that runs again keeps its feed and its value.
      queueMicrotask(() => {
        if (!target.feed) feed.share(target, null);
        if (feed.listeners.size > 0 || open.get(name) !== feed) return;
        open.delete(name);
        feed.stop.abort();
      });
    };
  }, [target]);
  const setMine = useCallback(
    (value: P | null) => {
      target.value = value;
      target.feed?.share(target, value);
    },
    [target],
  );
  return state.target === target
    ? [state.everyone, setMine, state.error]
    : [nobody, setMine, undefined];
}
