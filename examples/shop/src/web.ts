// Serves the page, and forwards its calls to the nodes. Browsers reach only the public methods.
import { readFile } from "node:fs/promises";
import { createServer, request, type IncomingMessage, type ServerResponse } from "node:http";
import { pipeline } from "node:stream";

const port = Number(process.env.WEB_PORT ?? 3000);
const nodes = (process.env.NODES ?? "http://127.0.0.1:7180,http://127.0.0.1:7181,http://127.0.0.1:7182").split(",");
const publicCalls = /^\/v1\/(call\/(cart\.(Get|Add|Checkout)|wallet\.Get|board\.Get)\?key=[\w-]{1,64}$|entities\/board\/shop\/events(\?|$))/;
const publicHeaders = /^(accept|content-type|idempotency-key|mesh-(call-id|retry))$/;
const scripts = /^(\/node_modules\/meshnode)?\/dist\/\w+\.js$/;
let next = 0;

/** If a node is down, the SDK's client retries after the 502, and the retry goes to the next node. */
function forward(req: IncomingMessage, res: ServerResponse) {
  const headers = Object.fromEntries(Object.entries(req.headers).filter(([name]) => publicHeaders.test(name)));
  const upstream = request(nodes[next++ % nodes.length]!, { path: req.url, method: req.method, headers });
  upstream.on("response", (reply) => pipeline(reply, res.writeHead(reply.statusCode!, reply.headers), () => {}));
  upstream.on("error", () => (res.headersSent ? res.destroy() : res.writeHead(502).end("the node is unreachable")));
  req.pipe(upstream);
}

async function sendFile(res: ServerResponse, path: string, type: string) {
  const body = await readFile(new URL(`..${path}`, import.meta.url)).catch(() => undefined);
  res.writeHead(body ? 200 : 404, { "content-type": type }).end(body);
}

createServer((req, res) => {
  if (publicCalls.test(req.url!)) return forward(req, res);
  if (scripts.test(req.url!)) return sendFile(res, req.url!, "text/javascript");
  if (req.url === "/") return sendFile(res, "/index.html", "text/html");
  res.writeHead(404).end();
}).listen(port, "127.0.0.1", () => console.log(`The shop is at http://127.0.0.1:${port}`));
