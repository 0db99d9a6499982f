import { audience, until } from "./cluster.js";

async function logIn(page, name) {
  await page.fill("[name=login]", name);
  await page.fill("[name=password]", "any");
  await page.click("[type=submit]");
  await page.click("button:text('Continue')", { noWaitAfter: true });
}

/** One user's page, and everything that it has exchanged with the nodes. */
export class Tab {
  urls = [];
  log = "";
  sockets = [];
  problems = [];

  /** Signs in at the provider. The page knows only these nodes, and starts with the first. */
  static async open(
    { browser, origin, issuer },
    name,
    nodes,
    viewport = { width: 1280, height: 760 },
  ) {
    const page = await browser.newPage({ viewport });
    const tab = Object.assign(new Tab(), { name, page });
    page.setDefaultTimeout(90_000);
    page.on("request", (request) => tab.urls.push(request.url()));
    page.on("console", (message) => (tab.log += `${message.text()}\n`));
    page.on("pageerror", (error) => tab.problems.push(error.stack));
    page.on("websocket", (socket) =>
      tab.#watch(
        socket,
        nodes.find((node) => node.public === new URL(socket.url()).host),
      ),
    );
    const json = {
      addresses: nodes.map((node) => `http://${node.public}`),
      oidc: { authority: issuer, client_id: "tracker", resource: audience },
    };
    await page.context().route("**/config.json", (route) => route.fulfill({ json }));
    await page.context().route(/^https:/, (route) => route.abort()); // the provider's web font
    await page.goto(origin);
    await page.click("text=Sign in");
    await logIn(page, name);
    await page.click("text=Join team"); // shown only after a 403
    await until(`${name} is present`, () => tab.sees(name));
    return tab;
  }

  #watch(socket, node) {
    const record = { node, sent: [], received: [] };
    const parse = (payload) =>
      payload
        .split("\n")
        .filter(Boolean)
        .map((line) => JSON.parse(line));
    let process;
    let pieces = "";
    this.urls.push(socket.url());
    this.sockets.push(record);
    socket.on("framesent", ({ payload }) => record.sent.push(...parse(payload)));
    socket.on("framereceived", ({ payload }) => {
      process ??= node.process;
      pieces += payload.replace(/\\$/, "");
      if (payload.endsWith("\\")) return;
      record.received.push(...parse(pieces));
      pieces = "";
    });
    socket.on("close", () => {
      if (process && !process.signaled && !this.closed && !record.replaced) {
        this.problems.push(
          `${this.name} lost a socket to ${node.name} after ` +
            `${JSON.stringify(record.received.at(-1))}`,
        );
      }
    });
  }

  /** The latest socket that a node has accepted. */
  get socket() {
    return this.sockets.findLast(({ received }) => received.some((line) => line.hello));
  }

  async switchUser(name) {
    this.socket.replaced = true; // a socket belongs to one user
    const [popup] = await Promise.all([
      this.page.waitForEvent("popup"),
      this.page.click("[aria-label='Switch user']"),
    ]);
    await logIn(popup, name);
    await this.page.waitForSelector(`header [title="${name}"]`);
  }

  /** Calls a method as this user, but not through the page. It retries beyond the user's rate. */
  call(node, method, key, request) {
    const id = crypto.randomUUID();
    return until(`${method} succeeds`, async () => {
      const token = this.socket.sent
        .flatMap((line) => line.hello?.token ?? line.token ?? [])
        .at(-1);
      const response = await fetch(`http://${node.public}/v1/call/${method}?key=${key}`, {
        method: "POST",
        headers: {
          authorization: `Bearer ${token}`,
          "content-type": "application/json",
          "idempotency-key": id,
        },
        body: JSON.stringify(request),
      });
      const body = await response.text();
      if (!response.ok) throw new Error(body);
      return true;
    });
  }

  row(title) {
    return this.page.locator(".row", { hasText: title });
  }

  async add(title) {
    await this.page.fill("[name=title]", title);
    await this.page.press("[name=title]", "Enter");
    await this.row(title).waitFor();
  }

  async select(title) {
    await this.row(title).locator("button").click();
    await this.page.waitForSelector(".comments");
  }

  /** Checks that the page fits its window, and keeps a screenshot. */
  async checkLayout(view) {
    const fits = await this.page.evaluate(() => document.documentElement.scrollWidth <= innerWidth);
    if (!fits) this.problems.push(`${this.name}'s ${view} is too wide`);
    const output = process.env.TRACKER_OUTPUT;
    if (output) await this.page.screenshot({ path: `${output}/${this.name}-${view}.png` });
  }

  async sees(name) {
    return (await this.page.locator(`.people [title="${name}"]`).count()) > 0;
  }

  comments() {
    return this.page.evaluate(() =>
      [...document.querySelectorAll(".comments li p")].map((p) => p.textContent),
    );
  }

  async say(text) {
    await this.page.fill(".comments input", text);
    await this.page.press(".comments input", "Enter");
  }

  /**
   * Sends "NAME 1", "NAME 2" and so on. Several may be outstanding, so that faults meet calls in
   * flight.
   */
  startCommenting() {
    return this.page.evaluate((name) => {
      window.said = 0;
      let burst = 0;
      window.commenter = setInterval(() => {
        const input = document.querySelector(".comments input");
        burst = input.form.ariaBusy === "true" ? burst + 1 : 0;
        if (burst >= 3) return;
        input.value = `${name} ${++window.said}`;
        input.form.requestSubmit();
      }, 400);
    }, this.name);
  }

  /**
   * Makes the socket lose all that it receives after the next comment is sent, and returns that
   * comment.
   */
  loseReplies() {
    return this.page.evaluate(
      () =>
        new Promise((resolve) => {
          const { send } = WebSocket.prototype;
          WebSocket.prototype.send = function (text) {
            send.call(this, text);
            const line = text.split("\n").find((line) => line.includes('"issue.Comment"'));
            if (!line) return;
            WebSocket.prototype.send = send;
            this.onmessage = null;
            resolve(JSON.parse(line).call.request.text);
          };
        }),
    );
  }

  said() {
    return this.page.evaluate(() => window.said);
  }

  stopCommenting() {
    return this.page.evaluate(() => clearInterval(window.commenter));
  }

  close() {
    this.closed = true;
    return this.page.close();
  }
}
