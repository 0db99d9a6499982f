/**
 * Defines entities and workflows, and calls them.
 *
 * @module meshnode
 */

// This entry imports nothing from Node.js, so that it runs in browsers.
export { Client, type Stream } from "./client/client.js";
export type { Filter, Page } from "./client/find.js";
export type {
  CallOptions,
  ClientOptions,
  SendOptions,
  SubscribeOptions,
} from "./client/options.js";
export type { Notice, PresenceNotice, Subscription } from "./client/subscription.js";
export type { Update, Watch } from "./client/watch.js";
export type { Duration } from "./common/duration.js";
export {
  CallError,
  type CallOutcome,
  Canceled,
  EffectError,
  EntityError,
  JsonError,
} from "./common/errors.js";
export { parse, stringify } from "./common/json.js";
export { type Definition, type Entity, entity, type IndexValue } from "./entity/entity.js";
export type { Schema } from "./entity/schema.js";
export type {
  Access,
  Audience,
  Authority,
  Caller,
  Context,
  ListRange,
  MapRange,
  Outcome,
  PresenceEntry,
  QueryContext,
  ReadonlyRowList,
  ReadonlyRowMap,
  RowList,
  RowMap,
  Schedule,
} from "./types/context.js";
export type { IndexValues, Participant, Signatures } from "./types/signatures.js";
export {
  type Attempt,
  type BranchHandle,
  type BranchOutcome,
  type ChildOptions,
  type Limit,
  type OperationOptions,
  type RunStatus,
  type SignalWithCaller,
  type StepOptions,
  type TakenSignal,
  type Winner,
  type Workflow,
  type WorkflowHandle,
  type WorkflowOptions,
  type WorkflowRun,
  workflow,
} from "./workflow/workflow.js";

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
