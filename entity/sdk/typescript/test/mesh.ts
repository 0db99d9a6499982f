import type { TestContext } from "node:test";
import type { Entity } from "meshnode";
import { Harness, type HarnessOptions } from "meshnode/testing";

// Once a harness has started, a client without addresses needs an open one, or this variable. Some
// tests use such a client with a mocked fetch.
process.env.MESHNODE_HTTP = "http://127.0.0.1:1";

/** The option of a client that uses the global fetch, even if a test mocks that later. */
export const viaFetch = { fetch: (...args: Parameters<typeof fetch>) => fetch(...args) };

/** Starts a harness that closes at the end of the test. */
export async function start<const Kinds extends readonly Entity[]>(
  t: TestContext,
  entities: Kinds,
  options?: HarnessOptions,
): Promise<Harness<Kinds[number]>> {
  const mesh = await Harness.start(entities, options);
  t.after(() => mesh.close());
  return mesh;
}

/** Hides the stacks of expected exceptions, and returns a function that reads them. */
export function captureErrors(t: TestContext): () => string {
  const { mock } = t.mock.method(console, "error", () => {});
  return () => mock.calls.map((call) => call.arguments.join(" ")).join("\n");
}
