// The compiler checks this file; it never runs.
import { type Client, type Context, type StepFunction, workflow } from "meshnode";
import { serve } from "meshnode/node";
import { Harness } from "meshnode/testing";
import { z } from "zod";
import { cart, typeOf } from "./types.js";

declare module "meshnode" {
  interface Kinds {
    checkout: typeof checkout;
  }
}

const child = workflow("child", async (run, n) => (n > 0 ? run.continueAsNew(`${n - 1}`) : n), {
  input: z.string().transform(Number),
});

export const checkout = workflow("checkout", async (run, order: { item: string }) => {
  typeOf(await run.call("c", child, "k", "1")).is<number>();
  typeOf(await run.signal<string>("a")).is<string>();
  typeOf(await run.signal<string>("a", { timeout: "1d" })).is<string | undefined>();
  await run.call("add", "cart.Add", "k", order, { shield: true });
  // @ts-expect-error: the wrong request
  await run.call("add", "cart.Add", "k", 1);
  // @ts-expect-error: the schema's output
  await run.call("c", child, "k", 1);
  return run.step("s", async ({ id }) => id);
});

workflow("branches", async (run) => {
  const first = await run.race({
    message: (r) => r.signal<string>("m"),
    count: (r) => r.call("c", child, null, "1", { key: 1 }),
  });
  typeOf(first.name).is<"message" | "count">();
  if (first.name === "message") {
    typeOf(first.value).is<string>();
    typeOf(first.losers.count.value).is<number | undefined>();
    // @ts-expect-error: the winner is no loser
    first.losers.message;
  }
  typeOf(await run.all([(r) => r.uuid(), async (r) => r.now()])).is<[string, number]>();
  typeOf(await run.all([1].map((key) => (r) => r.step("s", () => key, { key })))).is<number[]>();
  typeOf(await run.branch((r) => r.signal<string>("m")).result()).is<string>();
  // @ts-expect-error: a promise instead of a function
  await run.race({ message: run.signal("m") });
  // @ts-expect-error: a promise instead of a function
  await run.all([run.signal("m")]);
  // @ts-expect-error: only a child can be joined
  await run.call("add", "cart.Add", "k", { item: "tea" }, { join: true });
});

export async function use(client: Client<typeof cart>, ctx: Context<unknown>) {
  await serve([cart, checkout, child]);
  typeOf(await client.workflow(checkout, "k").result()).is<string>();
  typeOf(await (await Harness.start([child])).workflow(child, "k").result()).is<number>();
  await client.workflow("other", "k").start();
  await client
    .workflow(
      workflow("none", async (run) => run.id),
      "k",
    )
    .start();
  workflow("untyped", async (_, order) => order.item);
  ctx.send("checkout.Start", "k", { item: "tea" });
  await client.workflow(checkout, "k").signal("a", 1, { start: { input: { item: "tea" } } });
  // @ts-expect-error: the wrong input
  await client.workflow(checkout, "k").signal("a", 1, { start: { input: 1 } });
  // @ts-expect-error: no input
  await client.workflow(checkout, "k").start();
  // @ts-expect-error: the wrong input
  ctx.send("checkout.Start", "k", 1);
}

interface Tree {
  id: string & { brand: "id" };
  children?: readonly Tree[];
  extra: Record<string, unknown>;
}
declare function resultOf<T>(): Promise<T>;

workflow("results", async (run) => {
  typeOf(await run.step("s", resultOf<Tree | null>)).is<Tree | null>();
  await run.step("s", resultOf<void>);
  await run.step("s", resultOf<any>);
  await run.step("s", resultOf<unknown>);
  await run.step("s", () => Buffer.alloc(1));
  await run.step("s", () => Promise.reject(new Error()));
  const retried = <T>(fn: StepFunction<T>) => run.step<T>("s", fn, { attempts: 3 });
  typeOf(await retried(({ attempt }) => attempt)).is<number>();
  // @ts-expect-error: a row with a date
  await run.step("s", resultOf<{ created?: Date }[]>);
  // @ts-expect-error: an array of undefined
  await run.step("s", () => Promise.all([1, 2].map(resultOf<void>)));
  // @ts-expect-error: an instance
  await run.step("s", () => fetch("/"));
  // @ts-expect-error: the result of pg
  await run.step("s", resultOf<{ command: string; rowCount: number | null; oid: number }>);
  // @ts-expect-error: nested bytes
  await retried(({ id }) => ({ file: Buffer.from(id) }));
});

// The check applies to what the function returns, not to the wider type that its caller expects.
workflow("expected", async (run): Promise<{ kind: "row"; id: string; created?: Date }> => {
  return run.step("s", async ({ id }) => ({ kind: "row", id }));
});
