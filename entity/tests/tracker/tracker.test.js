// Runs entity/examples/tracker in Chromium; see tracker_test.go. The tests share one cluster, and
// run in order.
//
//   TRACKER_MESHNODE  the binary
//   TRACKER_EXAMPLE   the built example
//   TRACKER_CHROMIUM  the browser
//   TRACKER_OUTPUT    optional: a directory for screenshots and logs
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { chromium } from "playwright-core";
import { audience, Node, serveFiles, serveProvider, until } from "./cluster.js";
import { slowLink } from "./link.js";
import { Tab } from "./tab.js";

const {
  TRACKER_EXAMPLE: example,
  TRACKER_CHROMIUM: executablePath,
  TRACKER_OUTPUT: output,
} = process.env;
const dir = mkdtempSync(join(tmpdir(), "tracker-"));
const app = join(dir, "app/app.mjs");
const source = readFileSync(join(example, "dist/app.js"), "utf8");
const origin = await serveFiles(join(example, "public"));
const issuer = await serveProvider(origin);
const nodes = await Promise.all(["a", "b", "c", "d"].map(Node.create));
const [a, b, c, d] = nodes;
const tabs = [];
const issue = { key: "web/1", title: "Checkout fails on slow networks" };
const secret = "Rotate the signing keys";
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
  JSON.parse(await b.command("owner", issue.key, "--service", "issue", "-o", "json"))[0].owners[0];
const ownedBy = (node) =>
  until(`${node.name} owns the issue`, async () => (await owner()) === node.name);
const storeIsHealthy = () =>
  until("the store is healthy", async () =>
    /3 of 3/.test(await b.command("store", "status").catch((error) => error.stdout)),
  );

/** Waits until both pages show comments that are yet to be sent. */
async function commentsFlow(ahead = 3) {
  const texts = [`Alice ${(await alice.said()) + ahead}`, `Bob ${(await bob.said()) + ahead}`];
  for (const tab of [alice, bob]) {
    for (const text of texts) {
      await until(`${tab.name} shows "${text}"`, async () => (await tab.comments()).includes(text));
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

step("users sign in at the provider, and join a team that has refused them", async () => {
  await Promise.all([a, b, c].map((node) => start(node, "--bootstrap-expect", "3")));
  await a.command("store", "init", "--nodes", "3");
  alice = await open("Alice", [a, d, c]);
  bob = await open("Bob", [b, c], { width: 390, height: 800 });
  await alice.call(a, "issue.Create", issue.key, { title: issue.title, private: false });
  for (const title of ["Write the release notes", "Add a dark theme", secret]) await bob.add(title);
  await alice.row("release notes").locator("input").click();
  await bob.row("release notes").locator(":checked").waitFor();
});

step("a refused edit rolls back, and a private issue leaves the other page", async () => {
  for (const tab of tabs) await tab.select(secret);
  const isOptimistic = await alice.page.locator("dd input").evaluate(async (box) => {
    box.click();
    await Promise.resolve(); // React renders, but no reply can arrive
    return document.querySelector(".row .tag") !== null;
  });
  assert(isOptimistic);
  await alice.page.click("[aria-label=Dismiss]");
  await alice.page.waitForSelector("dd input:not(:checked)");
  await bob.page.click("dd input");
  await alice.page.waitForSelector("text=You cannot see this issue");
  await alice.row(secret).waitFor({ state: "detached" });
  await bob.page.click("[aria-label=Close]");
});

step("an assignment, a review and comments reach the other page", async () => {
  await bob.page.click("text=My issues");
  await bob.page.waitForSelector("text=Nothing is assigned");
  await alice.select(issue.title);
  await alice.page.selectOption("select", "Bob");
  await bob.row(issue.title).waitFor();
  await bob.page.click("nav :text('web')");
  await bob.row(secret).waitFor();
  await bob.checkLayout("list");
  await bob.select(issue.title);
  await alice.page.click("text=Request review");
  await alice.say("The fix is ready. Can you try it on a phone?");
  for (const tab of tabs) {
    await tab.page.waitForSelector("text=Waiting for approval");
    await tab.page.waitForSelector("text=The fix is ready");
    await tab.checkLayout("issue");
  }
});

step("comments continue while a node joins and takes the issue", async () => {
  for (const tab of tabs) await tab.startCommenting();
  await commentsFlow();
  await start(d, "--weight", "100");
  await ownedBy(d);
  await commentsFlow();
});

step("comments continue through a deploy of the app", async () => {
  const changed = 'Summary: (ctx) => ({ ...ctx.state, title: ctx.state.title + " (v2)" })';
  writeFileSync(app, source.replace("Summary: (ctx) => ctx.state", changed));
  for (const tab of tabs) await tab.row("Add a dark theme (v2)").waitFor();
  await commentsFlow();
});

step("a socket outlives its first token", async () => {
  for (const tab of tabs) {
    const { exp } = JSON.parse(
      Buffer.from(tab.sockets[0].sent[0].hello.token.split(".")[1], "base64url"),
    );
    await until("the token has expired", () => Date.now() > exp * 1000);
    await commentsFlow();
    assert(
      tab.socket.received.filter((line) => line.hello).length > 1,
      "the node has confirmed no renewal",
    );
    assert.equal(tab.sockets.length, 1);
  }
});

step("comments continue through a rolling restart", async () => {
  for (const node of [d, a, b, c]) {
    const sockets = tabs.map((tab) => tab.socket).filter((socket) => socket.node === node);
    assert.deepEqual(await node.stop("SIGTERM"), [0, null]);
    await node.start();
    await storeIsHealthy();
    await commentsFlow();
    for (const { received } of sockets) {
      assert(
        received.some((line) => line.move),
        `${node.name} did not ask its client to move`,
      );
    }
  }
});

step("comments continue through kill -9 of the owner, which has one of the sockets", async () => {
  await ownedBy(d);
  assert.deepEqual(
    tabs.map((tab) => tab.socket.node.name),
    ["d", "b"],
  );
  // The worst moment: Alice has to resend a call that has committed, and its reply is lost.
  const unanswered = await alice.loseReplies();
  await until("the call has committed", async () => (await bob.comments()).includes(unanswered));
  await d.stop("SIGKILL");
  await commentsFlow();
  await until(
    "the users see each other",
    async () => (await alice.sees("Bob")) && bob.sees("Alice"),
  );
  await d.start();
  await ownedBy(d);
  await commentsFlow();
});

step("every comment appears once and in order", async () => {
  for (const tab of tabs) await tab.stopCommenting();
  await commentsFlow(0);
  await until(
    "the pages agree",
    async () => `${await alice.comments()}` === `${await bob.comments()}`,
  );
  const comments = await alice.comments();
  for (const tab of tabs) {
    const sent = Array.from({ length: await tab.said() }, (_, i) => `${tab.name} ${i + 1}`);
    assert.deepEqual(
      comments.filter((text) => text.startsWith(tab.name)),
      sent,
    );
  }
});

step("the review has survived, and its approval closes the issue", async () => {
  await bob.page.click("button:text('Approve')");
  await alice.page.waitForSelector("text=Approved by Bob");
  await alice.row(issue.title).locator(":checked").waitFor();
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
    for (const tab of [stranded, mobile]) await tab.select(issue.title);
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

    await stranded.page.waitForSelector("output.disconnected");
    await mobile.say(`The node is ${fault}.`);
    await until(
      "the comment arrives",
      async () => (await bob.comments()).at(-1) === `The node is ${fault}.`,
    );
    if (signal === "SIGKILL") {
      await node.start();
    } else {
      node.signal("SIGCONT");
    }
    await until(`${stranded.name} is back`, () => bob.sees(stranded.name));
    await until(
      `${stranded.name} has caught up`,
      async () => (await stranded.comments()).at(-1) === `The node is ${fault}.`,
    );
    assert.deepEqual((await stranded.comments()).slice(-500), (await bob.comments()).slice(-500));
    await stranded.page.waitForSelector("output.connected");
    await Promise.all([stranded.close(), mobile.close(), storeIsHealthy()]);
  });
}

step("a switch of users removes the previous user's data without a reload", async () => {
  await bob.page.click("[aria-label=Close]");
  await bob.select(secret);
  await bob.switchUser("Alice");
  assert.equal(await bob.page.getByText(secret).count(), 0);
  await bob.page.waitForSelector("text=You cannot see this issue");
  await bob.row(issue.title).waitFor();
  await until(
    "only Alice is present",
    async () => (await bob.sees("Alice")) && !(await bob.sees("Bob")),
  );
  await bob.close();
});

step("1,000 live rows all load on one socket, and follow an edit", async (t) => {
  const tab = await open("Grace", [b]);
  await tab.call(b, "team.Join", "platform", null);
  const fill = async (node, i) => {
    for (let n = i * 125; n < (i + 1) * 125; n++) {
      await tab.call(node, "issue.Create", `platform/${n}`, { title: `Task ${n}`, private: false });
    }
  };
  await Promise.all([...nodes, ...nodes].map(fill));
  await tab.page.click("nav :text('platform')");
  const listed = await until("the keys are listed", () => tab.page.locator(".row").count());
  const current = tab.page.locator(".row[aria-busy=false]");
  const time = await until("all rows are current", async () => (await current.count()) === 1000);
  t.diagnostic(`the keys took ${listed} ms, and the rows ${time} ms more; the target is 2 s`);
  await tab.call(b, "issue.Edit", "platform/0", { done: true });
  await tab.row("Task 0").locator(":checked").waitFor({ state: "attached" });
  assert.equal(tab.sockets.length, 1);
});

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

step("a phone's comments arrive once and in order, through a slow link with cuts", async () => {
  const node = nodes.find(({ process }) => process && !process.signaled);
  const link = await slowLink(node.public, { delay: 150, bitsPerSecond: 400_000 });
  const phone = await open("Phil", [{ name: "the phone's link", public: link.address }]);
  await phone.add("Written on a train");
  await phone.select("Written on a train");
  await phone.startCommenting();
  for (let said = 4; said <= 16; said += 4) {
    await until("the phone goes on", async () => (await phone.said()) >= said);
    link.cut();
  }
  await phone.stopCommenting();
  const all = Array.from({ length: await phone.said() }, (_, i) => `Phil ${i + 1}`);
  await phone.page.waitForSelector(".comments form:not([aria-busy=true])");
  await until("all are shown", async () => (await phone.comments()).length >= all.length);
  assert.deepEqual(await phone.comments(), all);
  await phone.close();
});
