import { audience, until } from "./cluster.js";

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
      oidc: { authority: issuer, client_id: "board", resource: audience },
    };
    await page.route("**/config.json", (route) => route.fulfill({ json }));
    await page.route(/^https:/, (route) => route.abort()); // the provider's web font
    await page.goto(origin);
    await page.click("text=Sign in");
    await page.fill("[name=login]", name);
    await page.fill("[name=password]", "any");
    await page.click("[type=submit]");
    await page.click("button:text('Continue')");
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
    this.urls.push(socket.url());
    this.sockets.push(record);
    socket.on("framesent", ({ payload }) => record.sent.push(...parse(payload)));
    socket.on("framereceived", ({ payload }) => {
      process ??= node.process;
      record.received.push(...parse(payload));
    });
    socket.on("close", () => {
      if (process && !process.signaled && !this.closed) {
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

  async sees(name) {
    return (await this.page.locator(`.people [title="${name}"]`).count()) > 0;
  }

  messages() {
    return this.page.evaluate(() =>
      [...document.querySelectorAll(".chat li p")].map((p) => p.textContent),
    );
  }

  async say(text) {
    await this.page.fill(".chat input", text);
    await this.page.press(".chat input", "Enter");
  }

  /**
   * Sends "NAME 1", "NAME 2" and so on. Several may be outstanding, so that faults meet calls in
   * flight.
   */
  startChatting() {
    return this.page.evaluate((name) => {
      window.said = 0;
      window.chatter = setInterval(() => {
        if (window.said - document.querySelectorAll(`.chat [title="${name}"]`).length >= 5) return;
        const input = document.querySelector(".chat input");
        input.value = `${name} ${++window.said}`;
        input.form.requestSubmit();
      }, 200);
    }, this.name);
  }

  /**
   * Makes the socket lose all that it receives after the next message is sent, and returns that
   * message.
   */
  loseReplies() {
    return this.page.evaluate(
      () =>
        new Promise((resolve) => {
          const { send } = WebSocket.prototype;
          WebSocket.prototype.send = function (text) {
            send.call(this, text);
            const line = text.split("\n").find((line) => line.includes("board.Say"));
            if (!line) return;
            WebSocket.prototype.send = send;
            this.onmessage = null;
            resolve(JSON.parse(line).call.request);
          };
        }),
    );
  }

  said() {
    return this.page.evaluate(() => window.said);
  }

  stopChatting() {
    return this.page.evaluate(() => clearInterval(window.chatter));
  }

  close() {
    this.closed = true;
    return this.page.close();
  }
}
