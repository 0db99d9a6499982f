import type { TestContext } from "node:test";
import { Client, type ClientOptions } from "meshnode";
import { viaFetch } from "./mesh.js";

/** Returns a client whose sockets the test answers, in virtual time. */
export function scripted(t: TestContext, options: ClientOptions = {}) {
  t.mock.timers.enable({ apis: ["setTimeout", "setInterval", "Date"] });
  const sockets: FakeSocket[] = [];
  const node = {
    hello: { hello: { connection: "me" } } as object,
    pongs: true,
    /** Answers each call, if it is set. */
    answer: undefined as ((call: any) => object) | undefined,
  };
  class FakeSocket {
    readyState = 1;
    lines: any[] = [];
    onopen!: () => void;
    onclose!: () => void;
    onmessage!: (event: { data: string }) => void;

    constructor(readonly url: string) {
      sockets.push(this);
      queueMicrotask(() => this.onopen());
    }

    send(text: string) {
      for (const line of text
        .trim()
        .split("\n")
        .map((line) => JSON.parse(line))) {
        this.lines.push(line);
        if (line.hello || line.token) queueMicrotask(() => this.say(node.hello));
        if (line.call && node.answer) {
          const answer = { id: line.id, ...node.answer(line.call) };
          queueMicrotask(() => this.say(answer));
        }
        if (line.ping && node.pongs) queueMicrotask(() => this.say({ pong: 1 }));
      }
    }

    close() {
      this.readyState = 3;
    }

    say(...lines: object[]) {
      this.onmessage({ data: lines.map((line) => JSON.stringify(line)).join("\n") });
    }

    /** Returns this member of the lines that the client has sent. */
    sent(member: string): any[] {
      return this.lines.filter((line) => member in line).map((line) => line[member]);
    }
  }
  const client = inBrowser({
    ...viaFetch,
    addresses: ["http://a", "https://b"],
    socket: FakeSocket,
    ...options,
  });
  t.after(() => client.close());
  const advance = async (time = 300) => {
    for (; await new Promise((resolve) => setImmediate(resolve, time > 0)); time -= 10) {
      t.mock.timers.tick(10);
    }
  };
  return { client, node, sockets, advance, at: (index: number) => sockets[index]! };
}

export const notice = (id: number, type: string, rest: object = {}) => ({
  id,
  notice: { type, ...rest },
});
export const entry = (connection: string) => ({ connection, user: connection, value: 1 });

/** Returns a token with these claims, and without a signature. */
export const jwt = (claims: object) =>
  `eyJ.${Buffer.from(JSON.stringify(claims)).toString("base64url")}.`;

/** Returns a client that takes this process for a browser, or for another runtime than Node.js. */
export function inBrowser(options: ClientOptions, globals: object = { document: {} }): Client {
  const shared = (globalThis as any)[Symbol.for("meshnode.shared")];
  const { backend } = shared;
  shared.backend = undefined;
  try {
    return withGlobals(options, globals);
  } finally {
    shared.backend = backend;
  }
}

/** Returns a client that finds these global variables. */
export function withGlobals(options: ClientOptions, globals: object): Client {
  Object.assign(globalThis, globals);
  try {
    return new Client(options);
  } finally {
    for (const name of Object.keys(globals)) Reflect.deleteProperty(globalThis, name);
  }
}
