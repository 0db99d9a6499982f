import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import type { Client, ClientOptions } from "meshnode";
import { useConnection, useFind, useMutation, usePresence, useQuery } from "meshnode/react";
import { act, createElement, StrictMode } from "react";
import { create, type ReactTestRenderer } from "react-test-renderer";
import { entry, jwt, notice, scripted } from "./sockets.js";

Object.assign(globalThis, { IS_REACT_ACT_ENVIRONMENT: true });

/** Renders a component under StrictMode, with a socket that the test answers. */
async function render(
  t: TestContext,
  useText: (client: Client, id: string) => string,
  options?: ClientOptions,
) {
  t.mock.method(console, "error", () => {}); // the renderer says that it is deprecated
  const { client, sockets, advance } = scripted(t, options);
  const shown: string[] = [];
  // biome-ignore lint/correctness/noComponentHookFactories: each test renders it once
  function Page({ id }: { id: string }) {
    shown.push(useText(client, id));
    return null;
  }
  const page = (id: string) => createElement(StrictMode, null, createElement(Page, { id }));
  /** Returns what the page shows afterwards. */
  const step = async (action: () => unknown, time?: number) => {
    await act(async () => void action());
    await act(() => advance(time));
    return shown.at(-1);
  };
  const socket = () => sockets.at(-1)!;
  const idOf = (type: string, index = -1) =>
    socket()
      .lines.filter((line) => line[type])
      .at(index).id;
  const say = (type: string, line: object, index?: number) =>
    step(() => socket().say({ id: idOf(type, index), ...line }));
  let root!: ReactTestRenderer;
  await step(() => (root = create(page("a"))));
  return {
    client,
    shown,
    step,
    socket,
    idOf,
    say,
    show: (id: string) => step(() => root.update(page(id))),
  };
}

const result = (result: unknown) => ({ update: { result, epoch: "1" } });

test("hooks share a watch, say why it is stale, and recover", async (t) => {
  const { shown, step, socket, say, show } = await render(t, (client, id) => {
    useQuery(client, "c.Get", id);
    const { data, stale } = useQuery(client, "c.Get", id, undefined, { initialData: "initial" });
    return `${id} ${data} ${stale} ${useConnection(client)}`;
  });
  assert.deepEqual([shown[0], socket().sent("watch").length], ["a initial loading connecting", 1]);
  assert.equal(await say("watch", result(1)), "a 1 false connected");
  assert.equal(await say("watch", { update: { error: { status: 500 } } }), "a 1 failed connected");
  assert.equal(await step(() => socket().onclose(), 0), "a 1 unavailable disconnected");
  await step(() => {}, 1000);
  assert.equal(await say("watch", { error: { status: 403 } }), "a undefined failed connected");
  await step(() => {}, 4000);
  assert.equal(await say("watch", result(2)), "a 2 false connected");
  await show("b");
  assert.deepEqual(
    [...new Set(shown.filter((text) => text[0] === "b"))],
    ["b undefined loading connected"],
  );
  assert.equal(socket().sent("cancel").length, 1);
});

test("an optimistic update shows once until its write has arrived, or rolls back", async (t) => {
  let add!: (key: string) => unknown;
  const { step, say } = await render(t, (client, id) => {
    const { mutate, pending, error } = useMutation(client, "c.Add", {
      optimistic: (update, key) => update("c.Get", key, (count) => count + 1),
    });
    add = mutate;
    const { data: page } = useFind(client, "c", "all", { query: "Get" }) as any;
    return `${useQuery(client, "c.Get", id).data} ${page?.entities[0].result} ${pending} ${!!error}`;
  });
  await say("watch", result({ entities: [{ key: "a", result: 0 }] }), 0);
  await say("watch", result(0));
  assert.equal(await step(() => add("a")), "1 1 true false");
  assert.equal(
    await say("call", { error: { status: 409, outcome: "answered" } }),
    "0 0 false true",
  );

  await step(() => add("a"));
  assert.equal(await say("watch", result(1)), "1 1 true false");
  assert.equal(await say("call", { reply: 1 }), "1 1 true false");
  await say("watch", { synced: 1 });
  await say("watch", result({ entities: [{ key: "a", result: 5 }] }), 0);
  assert.equal(await say("watch", { synced: 1 }, 0), "1 5 false false");
});

test("a token of another user drops all data, and gets a new socket", async (t) => {
  let sub = "ann";
  const token = () => `.${btoa(JSON.stringify({ sub }))}.`;
  const { step, socket, say, show } = await render(
    t,
    (client, id) =>
      `${useQuery(client, "c.Mine", "all").data} ${useQuery(client, "c.Get", id).data}`,
    { token },
  );
  assert.equal(await say("watch", result("ann's"), 0), "ann's undefined");
  sub = "bob";
  assert.equal(await show("b"), "undefined undefined");
  await step(() => {}, 1000);
  assert.deepEqual([socket().sent("hello")[0].token, socket().sent("watch").length], [token(), 2]);
});

test("a changed avatar keeps the data and the draft, and a mutation keeps its claims", async (t) => {
  const claims = { sub: "ann", avatar: "cat" };
  let add!: (key: string) => unknown;
  const { client, shown, step, socket, say } = await render(
    t,
    (client, id) => {
      const { mutate, error } = useMutation(client, "c.Add", {
        optimistic: (update, key) => update("c.Get", key, (count) => count + 1),
      });
      add = mutate;
      const { data, stale } = useQuery(client, "c.Get", id);
      return `${data} ${stale} ${!!error} ${useConnection(client)}`;
    },
    { token: () => jwt(claims) },
  );
  await say("watch", result(0));
  await step(() => add("a"));
  const first = socket();
  const since = shown.length - 1;
  claims.avatar = "dog";
  await step(() => client.refreshToken());
  const second = socket();
  assert.deepEqual([first.sent("token"), second.sent("hello")[0].token], [[], jwt(claims)]);
  await say("watch", result(0));

  await step(() => first.onclose());
  assert.equal(socket().sent("hello")[0].token, jwt({ sub: "ann", avatar: "cat" }));
  await say("call", { reply: 1 });
  await step(() => second.say({ id: 1, ...result(1) }, { id: 1, synced: 1 }));
  assert.deepEqual([...new Set(shown.slice(since))], ["1 false false connected"]);
});

test("a claim in identityClaims drops the data", async (t) => {
  const claims = { sub: "ann", company_id: 1 };
  const { client, step, say } = await render(t, (c, id) => `${useQuery(c, "c.Get", id).data}`, {
    token: () => jwt(claims),
    identityClaims: ["company_id"],
  });
  assert.equal(await say("watch", result("first")), "first");
  claims.company_id = 2;
  assert.equal(await step(() => client.refreshToken()), "undefined");
});

test("hooks share their presence, which recovers from a refusal", async (t) => {
  const { step, socket, idOf, say } = await render(t, (client, id) => {
    usePresence(client, "c", id, "mine");
    const [everyone, , error] = usePresence(client, "c", id);
    return `${everyone.length} ${!!error}`;
  });
  assert.equal(await say("subscribe", { error: { status: 403 } }), "0 true");
  await step(() => {}, 2000);
  assert.equal(
    await say("subscribe", notice(idOf("subscribe"), "presence", { set: [entry("me")] })),
    "1 false",
  );
  assert.deepEqual(
    socket()
      .sent("subscribe")
      .map((line) => line.presence),
    ["mine", "mine"],
  );
});

test("no input makes a hook throw", async (t) => {
  const { show } = await render(t, (client, text) => {
    const found = useFind(client, "c", "title", { prefix: text });
    usePresence(client, "c", text, text);
    return `${found.stale} ${useQuery(client, "c.Get", "k", text).error?.status}`;
  });
  for (const text of ["x".repeat(5000), "\ud800"]) assert.equal(await show(text), "failed 400");
  assert.equal(await show("a"), "loading undefined");
});

test("the edits of others show during a stream of optimistic calls", async (t) => {
  t.mock.method(performance, "now", () => Date.now());
  let add!: () => unknown;
  const { step, say, socket } = await render(t, (client) => {
    const { mutate } = useMutation(client, "c.Add", {
      optimistic: (update) => update("c.Get", "k", (n) => n + 1),
    });
    add = () => mutate("k");
    return `${useQuery(client, "c.Get", "k").data}`;
  });
  await say("watch", result(0));
  await step(add);
  assert.equal(await say("watch", result(101)), "1"); // It may or may not have the call.
  assert.equal(await step(add, 10), "2");
  assert.equal(socket().sent("call").length, 1);
  await say("call", { reply: 101 });
  assert.equal(await say("watch", { synced: 1 }), "102");
  assert.equal(socket().sent("call").length, 2);
});
