/**
 * Defines entities and workflows, and calls them.
 *
 * @module meshnode
 */

// This entry imports nothing from Node.js, so that it runs in browsers.
export { Client, type Stream } from "./client/client.js";
export type { Filter, Page } from "./client/find.js";
export type { WorkflowHandle } from "./client/handle.js";
export type {
  CallOptions,
  ClientOptions,
  SendOptions,
  SubscribeOptions,
  ViewOptions,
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
export { type Definition, entity } from "./entity/entity.js";
export type {
  Access,
  Audience,
  Authority,
  Caller,
  Context,
  ListRange,
  MapRange,
  PresenceEntry,
  QueryContext,
  ReadonlyRowList,
  ReadonlyRowMap,
  RowList,
  RowMap,
  Schedule,
} from "./types/context.js";
export type { Entity, IndexValue } from "./types/entity.js";
export type { Schema } from "./types/schema.js";
export type { IndexValues, Kinds, Outcome, Participant, Signatures } from "./types/signatures.js";
export type {
  Attempt,
  BranchHandle,
  BranchOutcome,
  ChildOptions,
  Limit,
  NamedOutcome,
  OperationOptions,
  RunStatus,
  SignalWithCaller,
  StepFunction,
  StepOptions,
  TakenSignal,
  Winner,
  Workflow,
  WorkflowOptions,
  WorkflowRun,
} from "./types/workflow.js";
export { workflow } from "./workflow/workflow.js";
