/**
 * Hooks that keep a React page current.
 *
 * @module meshnode/react
 */

"use client";
export type { ConnectionStatus } from "./client/nodes.js";
export { type Mutation, type UpdateQuery, useMutation } from "./react/mutation.js";
export { usePresence } from "./react/presence.js";
export { type QueryOptions, useConnection, useFind, useQuery } from "./react/queries.js";
export type { QueryState } from "./react/store.js";
