import { rejectOptions } from "../common/options.js";
import { entity } from "../entity/entity.js";
import type { Entity } from "../types/entity.js";
import type { InputOf, OutputOf, Schema } from "../types/schema.js";
import type { Workflow, WorkflowOptions, WorkflowRun } from "../types/workflow.js";

/**
 * Defines a function that survives crashes and deploys. Pass the result to `serve`. Do all I/O in
 * steps, and await nothing else.
 */
export function workflow<K extends string, S extends Schema, Result>(
  name: K,
  fn: (run: WorkflowRun<InputOf<S>>, input: OutputOf<S>) => Result,
  options: WorkflowOptions<OutputOf<S>> & { input: S },
): Workflow<K, InputOf<S>, Awaited<Result>>;
export function workflow<K extends string, Input = any, Result = unknown>(
  name: K,
  fn: (run: WorkflowRun<NoInfer<Input>>, input: Input) => Result,
  options?: WorkflowOptions<NoInfer<Input>> & { input?: undefined },
): Workflow<K, Input, Awaited<Result>>;
export function workflow(
  name: string,
  run: Workflow["workflow"]["run"],
  { expire, concurrency, cron, zone, overlap, limit, input, ...unknown }: WorkflowOptions = {},
): Workflow {
  rejectOptions(name, unknown);
  if (typeof run !== "function") {
    throw new TypeError(`${name}: want a function of the run and its input`);
  }
  if (limit?.key !== undefined && typeof limit.key !== "function") {
    throw new TypeError(`${name}: limit.key: want a function of the input`);
  }
  const handlers = {
    methods: { Start() {}, Signal() {}, Cancel() {}, Retry() {} },
    queries: { Status() {}, Result() {} },
  };
  const kind: Entity = entity(name, {
    state: null,
    expire,
    requests: input && { Start: input },
    ...handlers,
  });
  return { ...kind, workflow: { run, concurrency, cron, zone, overlap, limit, input } };
}

export function isWorkflow(kind: Entity | undefined): kind is Workflow {
  return kind !== undefined && "workflow" in kind;
}
