// Shorthands for the tests of workflows.
import assert from "node:assert/strict";
import { once } from "node:events";
import { type TestContext, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import {
  type Entity,
  EntityError,
  entity,
  type WorkflowHandle,
  type WorkflowRun,
  workflow,
} from "meshnode";
import { captureErrors, start } from "./mesh.js";

const ledger = entity("ledger", {
  state: [] as string[],
  methods: { Add: (ctx, text: string) => ctx.state.push(text) },
});

/** Has an effect that happens exactly once, even with faults. */
export function note(run: WorkflowRun, text: string, options?: { shield: boolean }) {
  return run.call("note", "ledger.Add", "all", text, { key: text, ...options });
}

export function decline(): never {
  throw new EntityError(402, "declined");
}

/** Starts the run "k" of a workflow "x" on a new harness. */
export async function begin(
  t: TestContext,
  fn: (run: WorkflowRun, input: any) => unknown,
  { faults = false, kinds = [] as Entity[] } = {},
) {
  captureErrors(t);
  const mesh = await start<Entity[]>(t, [workflow("x", fn), ledger, ...kinds], { faults });
  const handle: WorkflowHandle = mesh.workflow("x", "k");
  await handle.start();
  return { mesh, handle, notes: () => mesh.entity(ledger, "all").state() };
}

/** Runs a test without faults, and again with a replay after each operation. */
export function testWithReplay(
  name: string,
  fn: (t: TestContext, faults: boolean) => Promise<void>,
) {
  test(name, (t) => fn(t, false));
  test(`${name}, with faults`, (t) => fn(t, true));
}

export async function assertPauses(handle: WorkflowHandle, detail: RegExp) {
  await assert.rejects(handle.result(), detail);
  assert.equal((await handle.status()).status, "paused");
}

export async function until(condition: () => unknown) {
  while (!(await condition())) await sleep(5);
}

export async function aborted(signal: AbortSignal) {
  if (!signal.aborted) await once(signal, "abort");
}

export function range(length: number): number[] {
  return Array.from({ length }, (_, i) => i);
}
