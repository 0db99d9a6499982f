// Runs examples/board in Chromium; see run_board in .ci/docs.sh. The tests share one cluster, and
// run in order.
//
//   BOARD_MESHNODE  the binary
//   BOARD_EXAMPLE   the built example
//   BOARD_CHROMIUM  the browser
//   BOARD_OUTPUT    optional: a directory for screenshots and logs
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { chromium } from "playwright-core";
import { audience, Node, serveFiles, serveProvider, until } from "./cluster.js";
import { Tab } from "./tab.js";

const {
  BOARD_EXAMPLE: example,
  BOARD_CHROMIUM: executablePath,
  BOARD_OUTPUT: output,
} = process.env;
const dir = mkdtempSync(join(tmpdir(), "board-"));
const app = join(dir, "app/app.mjs");
const source = readFileSync(join(example, "dist/app.js"), "utf8");
const origin = await serveFiles(join(example, "public"));
const issuer = await serveProvider(origin);
const nodes = await Promise.all(["a", "b", "c", "d"].map(Node.create));
const [a, b, c, d] = nodes;
const tabs = [];
let browser, alice, bob;
let failed = false;

function start(node, ...flags) {
  return node.start([
    ...flags,
    "--join",
    [a.bind, b.bind, c.bind].join(),
    "--damping",
    "0",
    "--log-level",
    "debug",
    "--store",
    "builtin",
    "--data-dir",
    join(dir, node.name),
    "--policy",
    join(example, "policy.yaml"),
    "--jwt-issuer",
    issuer,
    "--jwt-audience",
    audience,
    "--http-origin",
    origin,
    "--watch",
    join(dir, "app"),
    "--",
    process.execPath,
    app,
  ]);
}

async function open(...args) {
  tabs.push(await Tab.open({ browser, origin, issuer }, ...args));
  return tabs.at(-1);
}

const owner = async () =>
  JSON.parse(await b.command("owner", "lobby", "--service", "board", "-o", "json"))[0].owners[0];
const ownedBy = (node) =>
  until(`${node.name} owns the board`, async () => (await owner()) === node.name);
const storeIsHealthy = () =>
  until("the store is healthy", async () =>
    /3 of 3/.test(await b.command("store", "status").catch((error) => error.stdout)),
  );

/** Waits until both pages show messages that are yet to be sent. */
async function chatFlows(ahead = 3) {
  const texts = [`Alice ${(await alice.said()) + ahead}`, `Bob ${(await bob.said()) + ahead}`];
  for (const tab of [alice, bob]) {
    for (const text of texts) {
      await until(`${tab.name} shows "${text}"`, async () => (await tab.messages()).includes(text));
    }
  }
}

/** Adds a test, during which no page may show an error or lose a socket to a surviving node. */
function step(name, run) {
  test(name, async (t) => {
    assert(!failed, "an earlier test has failed");
    failed = true;
    try {
      await run(t);
    } finally {
      assert.deepEqual(
        tabs.flatMap((tab) => tab.problems),
        [],
      );
      for (const tab of tabs) {
        if (!tab.closed) {
          assert.deepEqual(await tab.page.locator("[role=alert]").allTextContents(), []);
        }
      }
    }
    failed = false;
  });
}

before(async () => {
  mkdirSync(join(dir, "app"));
  symlinkSync(join(example, "node_modules"), join(dir, "node_modules"));
  writeFileSync(app, source);
  browser = await chromium.launch({ executablePath, args: ["--disable-gpu"] });
});

after(async () => {
  await Promise.all([browser?.close(), ...nodes.map((node) => node.stop("SIGKILL"))]);
  rmSync(dir, { recursive: true });
  for (const { name, log } of [...nodes, ...tabs]) {
    if (output) {
      writeFileSync(join(output, `${name}.log`), log);
    } else if (failed) {
      console.log(`${name}:\n${log.slice(-4000)}`);
    }
  }
});

step(
  "users sign in at the provider, and have more than six subscriptions on one socket",
  async () => {
    await Promise.all([a, b, c].map((node) => start(node, "--bootstrap-expect", "3")));
    await a.command("store", "init", "--nodes", "3");
    alice = await open("Alice", [a, d, c]);
    bob = await open("Bob", [b, c], { width: 390, height: 800 });
    for (const tab of tabs) {
      const { sent, received } = tab.socket;
      const isOpen = ({ id, notice }) =>
        notice?.type === "open" &&
        ![...sent, ...received].some((line) => line.id === id && (line.cancel || line.error));
      await until(
        "seven subscriptions are open",
        () => new Set(received.filter(isOpen).map(({ id }) => id)).size > 6,
      );
      assert.equal(tab.sockets.length, 1);
    }
  },
);

step("notes, messages and cursors reach the other page", async () => {
  const notes = [
    [alice, bob, "Write the release notes", 0.2, 0.05],
    [bob, alice, "Try it on a phone", 0.75, 0.2],
    [alice, bob, "Kill a node during the demo", 0.35, 0.6],
  ];
  for (const [i, [writer, reader, text, x, y]] of notes.entries()) {
    const [mine, theirs] = [writer, reader].map(({ page }) => page.locator(".note").nth(i));
    await writer.page.click("text=Add note");
    await mine.locator("textarea").fill(text);
    await mine.locator("textarea").blur();
    const [canvas, initial] = [
      await writer.page.locator(".canvas").boundingBox(),
      await mine.getAttribute("style"),
    ];
    await mine.locator("h3").hover();
    await writer.page.mouse.down();
    await writer.page.mouse.move(canvas.x + x * canvas.width, canvas.y + y * canvas.height, {
      steps: 3,
    });
    await writer.page.mouse.up();
    await until(
      "the note has changed",
      async () =>
        (await theirs.locator("textarea").inputValue()) === text &&
        (await theirs.getAttribute("style")) !== initial,
    );
    await reader.page.waitForSelector(`.cursor :text("${writer.name}")`);
    await writer.say(`I have added "${text}".`);
    await until("the message arrives", async () => (await reader.messages()).length === i + 1);
  }
  for (const { page, name } of tabs) {
    assert(
      await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth),
      `${name}'s page is too wide`,
    );
    if (output) await page.screenshot({ path: join(output, `${name}.png`) });
  }
});

step("the chat continues while a node joins and takes the board", async () => {
  for (const tab of tabs) await tab.startChatting();
  await chatFlows();
  await start(d, "--weight", "100");
  await ownedBy(d);
  await chatFlows();
});

step("the chat continues through a deploy of the app", async () => {
  writeFileSync(app, source.replace("ctx.publish({ message", "$&, version: 2"));
  await until("the new app publishes", () =>
    alice.socket.received.some(({ notice }) => notice?.data?.version === 2),
  );
  await chatFlows();
});

step("a socket outlives its first token", async () => {
  for (const tab of tabs) {
    const { exp } = JSON.parse(
      Buffer.from(tab.sockets[0].sent[0].hello.token.split(".")[1], "base64url"),
    );
    await until("the token has expired", () => Date.now() > exp * 1000);
    await chatFlows();
    assert(
      tab.socket.received.filter((line) => line.hello).length > 1,
      "the node has confirmed no renewal",
    );
    assert.equal(tab.sockets.length, 1);
  }
});

step("the chat continues through a rolling restart", async () => {
  for (const node of [d, a, b, c]) {
    const sockets = tabs.map((tab) => tab.socket).filter((socket) => socket.node === node);
    assert.deepEqual(await node.stop("SIGTERM"), [0, null]);
    await node.start();
    await storeIsHealthy();
    await chatFlows();
    for (const { received } of sockets) {
      assert(
        received.some((line) => line.move),
        `${node.name} did not ask its client to move`,
      );
    }
  }
});

step("the chat continues through kill -9 of the owner, which has one of the sockets", async () => {
  await ownedBy(d);
  assert.deepEqual(
    tabs.map((tab) => tab.socket.node.name),
    ["d", "b"],
  );
  // The worst moment: Alice has to resend a call that has committed, and its event is lost.
  const unanswered = await alice.loseReplies();
  await until("the call has committed", async () => (await bob.messages()).includes(unanswered));
  await d.stop("SIGKILL");
  await chatFlows();
  await until(
    "the users see each other",
    async () => (await alice.sees("Bob")) && bob.sees("Alice"),
  );
  await d.start();
  await ownedBy(d);
  await chatFlows();
});

step("every message appears once and in order", async (t) => {
  for (const tab of tabs) await tab.stopChatting();
  await chatFlows(0);
  const messages = await alice.messages();
  assert.deepEqual(await bob.messages(), messages);
  for (const tab of tabs) {
    const sent = Array.from({ length: await tab.said() }, (_, i) => `${tab.name} ${i + 1}`);
    assert.deepEqual(
      messages.filter((text) => text.startsWith(tab.name)),
      sent,
    );
  }
  const gaps = tabs
    .flatMap((tab) => tab.sockets)
    .flatMap((socket) => socket.received)
    .filter(({ notice }) => notice?.type === "gap");
  t.diagnostic(`${messages.length} messages, ${gaps.length} gaps`);
});

step("a closed tab leaves the presence set", async (t) => {
  await until("Alice is present", () => bob.sees("Alice"));
  const [time] = await Promise.all([
    until("Alice has left", async () => !(await bob.sees("Alice")), 10_000),
    alice.close(),
  ]);
  t.diagnostic(`left after ${time} ms; the target is 1 s`);
});

for (const [fault, signal, node, names] of [
  ["killed", "SIGKILL", a, ["Carol", "Dan"]],
  ["frozen", "SIGSTOP", c, ["Erin", "Frank"]],
]) {
  step(`the users of a ${fault} node leave the presence set, unless they reconnect`, async (t) => {
    const [stranded, mobile] = [await open(names[0], [node]), await open(names[1], [node, b])];
    await until(
      "both are present",
      async () => (await bob.sees(stranded.name)) && bob.sees(mobile.name),
    );
    assert.equal(mobile.socket.node.name, node.name);
    node.signal(signal);
    const time = await until(
      `${stranded.name} has left`,
      async () => !(await bob.sees(stranded.name)),
      45_000,
    );
    t.diagnostic(`left after ${time} ms; the target is 15 s`);
    await until(
      `${mobile.name} has reconnected`,
      () => mobile.socket.node === b && bob.sees(mobile.name),
    );

    await mobile.say(`The node is ${fault}.`);
    await until(
      "the message arrives",
      async () => (await bob.messages()).at(-1) === `The node is ${fault}.`,
    );
    if (signal === "SIGKILL") {
      await node.start();
    } else {
      node.signal("SIGCONT");
    }
    await until(`${stranded.name} is back`, () => bob.sees(stranded.name));
    await until(
      `${stranded.name} has caught up`,
      async () => (await stranded.messages()).at(-1) === `The node is ${fault}.`,
    );
    assert.deepEqual((await stranded.messages()).slice(-500), (await bob.messages()).slice(-500));
    await Promise.all([stranded.close(), mobile.close(), storeIsHealthy()]);
  });
}

step("no token appears in a URL or a log", () => {
  const tokens = tabs
    .flatMap((tab) => tab.sockets)
    .flatMap((socket) => socket.sent)
    .flatMap((line) => line.hello?.token ?? line.token ?? []);
  assert(new Set(tokens).size > tabs.length);
  for (const { name, log, urls = [] } of [...nodes, ...tabs]) {
    const text = log + urls.join();
    assert(
      text && !tokens.some((token) => token.split(".").some((part) => text.includes(part))),
      `${name} has revealed a token`,
    );
  }
});
