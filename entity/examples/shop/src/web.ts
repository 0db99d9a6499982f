// Serves the page and the payment webhook, and forwards the page's calls to the nodes. Browsers
// reach only the public methods.
import { readFile } from "node:fs/promises";
import { createServer, type IncomingMessage, request, type ServerResponse } from "node:http";
import { pipeline } from "node:stream";
import { json } from "node:stream/consumers";
import { CallError, Client } from "meshnode";
import { paymentsPort, webhookSecret, webPort } from "./config.js";

const nodes = (
  process.env.NODES ?? "http://127.0.0.1:7180,http://127.0.0.1:7181,http://127.0.0.1:7182"
).split(",");
const publicCalls =
  /^\/v1\/(call\/(cart\.(Get|Add|Checkout)|board\.Get)\?key=[\w-]{1,64}$|entities\/board\/shop\/events(\?|$))/;
const publicHeaders = /^(accept|content-type|idempotency-key|mesh-(call-id|retry))$/;
const scripts = /^\/(node_modules\/meshnode\/dist\/(\w+\/)?\w+|dist\/(page|catalog))\.js$/;
const client = new Client({ addresses: nodes });
let next = 0;

/**
 * If a node is down, the SDK's client retries after the 502, and the retry goes to the next node.
 */
function forward(req: IncomingMessage, res: ServerResponse, to = nodes[next++ % nodes.length]!) {
  const headers = Object.fromEntries(
    Object.entries(req.headers).filter(([name]) => publicHeaders.test(name)),
  );
  const upstream = request(to, { path: req.url, method: req.method, headers });
  upstream.on("response", (reply) =>
    pipeline(reply, res.writeHead(reply.statusCode!, reply.headers), () => {}),
  );
  upstream.on("error", () =>
    res.headersSent ? res.destroy() : res.writeHead(502).end("the server is unreachable"),
  );
  req.pipe(upstream);
}

/**
 * The provider repeats a webhook until it succeeds, so it succeeds only once the signal is stored,
 * or the run has ended.
 */
async function webhook(req: IncomingMessage, res: ServerResponse) {
  try {
    const { order, paid } = (await json(req)) as { order: string; paid: boolean };
    await client.workflow("checkout", order).signal("paid", paid);
    res.end();
  } catch (error) {
    res.writeHead(error instanceof CallError && error.status === 412 ? 200 : 503).end();
  }
}

async function sendFile(res: ServerResponse, path: string, type: string) {
  const body = await readFile(new URL(`..${path}`, import.meta.url)).catch(() => undefined);
  res.writeHead(body ? 200 : 404, { "content-type": type }).end(body);
}

createServer((req, res) => {
  if (publicCalls.test(req.url!)) return forward(req, res);
  if (/^\/balance\/\w+$/.test(req.url!)) {
    return forward(req, res, `http://127.0.0.1:${paymentsPort}`);
  }
  if (req.url === "/webhook" && req.headers.authorization === webhookSecret) {
    return webhook(req, res);
  }
  if (scripts.test(req.url!)) return sendFile(res, req.url!, "text/javascript");
  if (req.url === "/") return sendFile(res, "/index.html", "text/html");
  res.writeHead(404).end();
}).listen(webPort, "127.0.0.1", () => console.log(`The shop is at http://127.0.0.1:${webPort}`));
