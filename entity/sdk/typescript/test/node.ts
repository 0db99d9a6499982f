import { once } from "node:events";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { createInterface } from "node:readline";
import type { TestContext } from "node:test";
import type { Entity } from "meshnode";
import { serve } from "meshnode/node";

/** The node's side of one connection. */
export class Peer {
  #lines: AsyncIterator<string>;

  constructor(readonly socket: Socket) {
    this.#lines = createInterface(socket)[Symbol.asyncIterator]();
  }

  send(...lines: object[]) {
    this.socket.write(lines.map((line) => `${JSON.stringify(line)}\n`).join(""));
  }

  /** Skips the reports of started calls, which depend on timing. */
  async next(): Promise<any> {
    const line = JSON.parse((await this.#lines.next()).value);
    return line.started ? this.next() : line;
  }

  /**
   * Returns the lines that the app writes until it is quiet. A pong overtakes queued work, but each
   * ping gives that work a turn.
   */
  async rest(): Promise<any[]> {
    const lines = [];
    for (let quietPings = 0; quietPings < 4; quietPings++) {
      this.send({ ping: true });
      for (let line = await this.next(); !line.pong; line = await this.next()) {
        lines.push(line);
        quietPings = 0;
      }
    }
    return lines;
  }
}

/** Listens like a node until the end of the test. */
export async function listen(t: TestContext) {
  const listener = createServer({ noDelay: true }).listen(0, "127.0.0.1");
  await once(listener, "listening");
  t.after(() => listener.close());
  const accept = async (answer: object = { welcome: { protocol: 2 } }) => {
    const node = new Peer((await once(listener, "connection"))[0]);
    t.after(() => void node.socket.on("error", () => {}).end(`{"close":{"reason":"drained"}}\n`));
    const { hello } = await node.next();
    node.send(answer);
    return { node, hello };
  };
  return {
    accept,
    options: { socket: `127.0.0.1:${(listener.address() as AddressInfo).port}`, secret: "s" },
  };
}

/** Serves an entity to a new Peer. */
export async function connect(t: TestContext, entity: Entity) {
  const { accept, options } = await listen(t);
  const [accepted, server] = await Promise.all([accept(), serve(entity, options)]);
  return { ...accepted, server, accept };
}

/** Returns the line of a call to the kind "x". */
export function call(
  id: number,
  method: string,
  { state = 0, ...members }: Record<string, unknown> = {},
) {
  return {
    id,
    call: { method: `x.${method}`, key: "k", call_id: `c${id}`, schema: 1, ...members, state },
  };
}
