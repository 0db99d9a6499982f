import { once } from "node:events";
import { connect, createServer } from "node:net";

/** Starts a proxy to HOST:PORT that imitates a slow link with deep buffers. `delay` is the round trip in milliseconds. */
export async function slowLink(target, { delay, bitsPerSecond }) {
  const sockets = new Set();
  const relay = (from, to, direction) => {
    let delivered = Promise.resolve();
    const later = (bytes, deliver) => {
      direction.freeAt =
        Math.max(direction.freeAt, performance.now()) + (bytes * 8000) / bitsPerSecond;
      const due = new Promise((resolve) =>
        setTimeout(resolve, direction.freeAt + delay / 2 - performance.now()).unref(),
      );
      delivered = delivered.then(() => due).then(deliver);
    };
    sockets.add(from.setNoDelay().on("error", () => {}));
    from.on("close", () => later(0, () => to.destroy()));
    from.on("data", (data) => {
      for (let at = 0; at < data.length; at += 1400) {
        const packet = data.subarray(at, at + 1400);
        later(packet.length, () => to.write(packet));
      }
    });
  };
  const up = { freeAt: 0 };
  const down = { freeAt: 0 };
  const server = createServer((client) => {
    const [host, port] = target.split(":");
    const node = connect(port, host);
    relay(client, node, up);
    relay(node, client, down);
  })
    .listen(0, "127.0.0.1")
    .unref();
  await once(server, "listening");
  const cut = () => {
    for (const socket of sockets) socket.destroy();
    sockets.clear();
  };
  return { address: `127.0.0.1:${server.address().port}`, cut };
}
