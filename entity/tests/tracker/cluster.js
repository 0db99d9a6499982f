// The servers of the test: nodes, an OpenID provider, and the page's static files.
import { execFile, spawn } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { extname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import Provider from "oidc-provider";

export const audience = "https://mesh.example.com";
const tokenSeconds = 30;

/**
 * Polls until the condition is true without throwing, and returns the milliseconds that this took.
 */
export async function until(what, condition, limit = 90_000) {
  const start = performance.now();
  for (let cause; ; await sleep(50)) {
    try {
      if (await condition()) return Math.round(performance.now() - start);
    } catch (error) {
      cause = error;
    }
    if (performance.now() - start > limit) {
      throw new Error(`timed out waiting until ${what}`, { cause });
    }
  }
}

async function listen(handler, port = 0) {
  const server = createServer(handler).listen(port, "127.0.0.1").unref();
  await once(server, "listening");
  return { server, url: `http://127.0.0.1:${server.address().port}` };
}

// Below the ephemeral ports and those that nodes reserve for their apps, so that nothing takes the
// port of a node that restarts.
let nextPort = 10_000 + (process.pid % 450) * 20;
async function freeAddress() {
  const listener = await listen(undefined, nextPort++).catch(() => {});
  listener?.server.close();
  return listener ? new URL(listener.url).host : freeAddress();
}

export async function serveFiles(dir) {
  const types = { ".html": "text/html", ".css": "text/css", ".js": "text/javascript" };
  const { url } = await listen(async (request, response) => {
    const path = new URL(request.url, url).pathname.replace(/\/$/, "/index.html");
    const body = await readFile(join(dir, path)).catch(() => {});
    response
      .writeHead(body ? 200 : 404, { "content-type": types[extname(path)] ?? "text/plain" })
      .end(body);
  });
  return url;
}

/** Starts a provider that accepts any password, and returns its issuer. */
export async function serveProvider(origin) {
  const { server, url } = await listen();
  const provider = new Provider(url, {
    clients: [
      {
        client_id: "tracker",
        token_endpoint_auth_method: "none",
        redirect_uris: [`${origin}/`],
        grant_types: ["authorization_code", "refresh_token"],
      },
    ],
    jwks: {
      keys: [
        generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" }),
      ],
    },
    pkce: { required: () => true },
    clientBasedCORS: (_, from) => from === origin,
    issueRefreshToken: () => true,
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub }) }),
    ttl: {
      AccessToken: tokenSeconds,
      Grant: 3600,
      IdToken: 3600,
      Interaction: 3600,
      RefreshToken: 3600,
      Session: 3600,
    },
    features: {
      resourceIndicators: {
        useGrantedResource: () => true,
        getResourceServerInfo: () => ({ scope: "", audience, accessTokenFormat: "jwt" }),
      },
    },
  });
  server.on("request", provider.callback());
  return url;
}

/** A `meshnode run` process. Its addresses, directory and log outlive its restarts. */
export class Node {
  log = "";
  /**
   * The current process. It is `signaled` once the test has given it a reason to lose its sockets.
   */
  process;

  static async create(name) {
    return Object.assign(new Node(), {
      name,
      bind: await freeAddress(),
      http: await freeAddress(),
      public: await freeAddress(),
    });
  }

  async start(flags = this.flags) {
    this.flags = flags;
    this.process = spawn(process.env.TRACKER_MESHNODE, [
      "run",
      "--name",
      this.name,
      "--bind",
      this.bind,
      "--http",
      this.http,
      "--http-public",
      this.public,
      ...flags,
    ]);
    this.exited = once(this.process, "exit");
    for (const output of [this.process.stdout, this.process.stderr]) {
      output.on("data", (text) => (this.log += text));
    }
    await until(
      `${this.name} is ready`,
      async () => (await fetch(`http://${this.public}/readyz`)).ok,
    );
  }

  signal(name) {
    if (!this.process) return;
    this.process.signaled = true;
    this.process.kill(name);
  }

  stop(signal) {
    this.signal(signal);
    return this.exited;
  }

  async command(...args) {
    return (await promisify(execFile)(process.env.TRACKER_MESHNODE, [...args, "--addr", this.bind]))
      .stdout;
  }
}
