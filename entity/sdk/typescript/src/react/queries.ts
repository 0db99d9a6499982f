import { useCallback, useMemo, useState, useSyncExternalStore } from "react";
import type { Client, PageOf } from "../client/client.js";
import { type Filter, findTarget } from "../client/find.js";
import type { ConnectionStatus } from "../client/nodes.js";
import { Target } from "../client/watch.js";
import { CallError } from "../common/errors.js";
import type { Entity } from "../types/entity.js";
import type {
  Arguments,
  HandlerOf,
  IndexesOf,
  MethodName,
  QueryName,
  ReplyOf,
} from "../types/signatures.js";
import { loadingState, type QueryState, type Store, storeOf } from "./store.js";

/** The options of `useQuery` and `useFind`. */
export interface QueryOptions<T> {
  /**
   * Is the `data` on a server, and in the browser until the first result. It applies only to the
   * client, the user and the arguments of the hook's first render.
   */
  initialData?: T;
}

/** Watches a query. Hooks with the same arguments share one watch. The key null watches nothing. */
export function useQuery<E extends Entity, N extends MethodName<E, "queries">>(
  client: Client<E>,
  query: N,
  key: string | null,
  ...args: Arguments<HandlerOf<E, N>, QueryOptions<ReplyOf<HandlerOf<E, N>>>>
): QueryState<ReplyOf<HandlerOf<E, N>>> {
  return useWatch(
    client,
    () => (key === null ? undefined : new Target(query, key, args[0])),
    args[1],
  );
}

/** Watches a page of `client.find`. The filter null watches nothing. */
export function useFind<
  E extends Entity,
  K extends E["kind"],
  N extends keyof IndexesOf<E, K> & string,
  Q extends QueryName<E, K> = never,
>(
  client: Client<E>,
  kind: K,
  index: N,
  filter: Filter<IndexesOf<E, K>[N], Q> | null = {},
  options?: QueryOptions<NoInfer<PageOf<E, K, N, Q>>>,
): QueryState<PageOf<E, K, N, Q>> {
  return useWatch(client, () => (filter ? findTarget(kind, index, filter) : undefined), options);
}

function useWatch<T>(
  client: Client<any>,
  makeTarget: () => Target | undefined,
  options?: QueryOptions<T>,
): QueryState<T> {
  const store = storeOf(client);
  let target: Target | undefined;
  let invalid: string | undefined;
  try {
    target = makeTarget();
  } catch (error) {
    invalid = String(error); // It may come from what the user has typed.
  }
  const failed = useMemo(() => invalid && failedState(invalid), [invalid]);
  const line = target?.line ?? "";
  // biome-ignore lint/correctness/useExhaustiveDependencies: the line stands for the target
  const view = useMemo(() => viewOf(store, target), [store, line]);
  const state = useSyncExternalStore(view.subscribe, view.read, () => loadingState);

  const { user } = store.nodes;
  const [first] = useState({ view, user, data: options?.initialData, replaced: false });
  first.replaced ||= state.stale === false || state.stale === "failed";
  if (failed) return failed;
  const showsInitial = first.view === view && first.user === user && !first.replaced;
  return showsInitial && state.data === undefined ? { ...state, data: first.data } : state;
}

function failedState(message: string): QueryState<never> {
  const error = new CallError(message, "not-executed", { status: 400, code: "InvalidArgument" });
  return { data: undefined, stale: "failed", error, loading: false };
}

/** A new hook may belong to a new user, so it reads nothing until the token has been checked. */
function viewOf(store: Store, target: Target | undefined) {
  let checked = !store.nodes.session;
  return {
    read: () => (checked && target && store.entries.get(target.line)?.state) || loadingState,
    subscribe(listener: () => void) {
      if (!target) return () => {};
      void store.checkUser().then(() => {
        checked = true;
        listener();
      });
      return store.listen(target, listener);
    },
  };
}

/** Returns the status of the client's socket, which opens with the first call or watch. */
export function useConnection(client: Client<any>): ConnectionStatus {
  const { nodes } = storeOf(client);
  const subscribe = useCallback(
    (listener: () => void) => {
      nodes.listeners.add(listener);
      return () => nodes.listeners.delete(listener);
    },
    [nodes],
  );
  return useSyncExternalStore<ConnectionStatus>(
    subscribe,
    () => nodes.status,
    () => "connecting",
  );
}
