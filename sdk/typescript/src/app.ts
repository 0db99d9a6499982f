import { duration, invoke, type Connection, type Entity, type Envelope } from "./entity.js";
import { EntityError, JsonError } from "./errors.js";
import { parse, stringify } from "./json.js";

/** Exceeds the node's limits on a state and a request together, even if JSON escapes inflate them. */
export const maxBody = 64 << 20;

/** A response to the node. The body is JSON: a problem, unless the status is 200. */
export interface Result {
  status: number;
  body: string;
}

export function problem(status: number, detail: string, data?: unknown): Result {
  return { status, body: `{"status":${status},"detail":${JSON.stringify(detail)},"data":${stringify(data, "data")}}` };
}

/**
 * The header that marks a request as proxied. Such a request is rejected, because its client could run a handler on a
 * forged state. The node's own calls never have it.
 */
export const proxiedHeader = "x-forwarded-for";
export const proxiedProblem = problem(403, "entities are not served through a proxy; call them through the node's HTTP API");

export function contentType({ status }: Result): string {
  return status === 200 ? "application/json" : "application/problem+json";
}

/** Returns the line that completes a streamed response. */
export function lastLine({ status, body }: Result): string {
  return `{"${status === 200 ? "done" : "error"}":${body}}\n`;
}

/** Routes the node's requests to entities of distinct kinds, on any HTTP server. */
export class App {
  #entities = new Map<string, Entity>();
  #manifest: Result;

  constructor(entities: Entity | Entity[]) {
    const kinds = [entities].flat().map((entity) => {
      if (this.#entities.has(entity.kind)) throw new TypeError(`the kind ${entity.kind} is defined twice`);
      this.#entities.set(entity.kind, entity);
      const methods = Object.keys(entity.methods).map((name) => {
        const { attempts, backoff } = entity.retries?.[name] ?? {};
        return { name, timeout: duration(entity.timeouts?.[name]), attempts, backoff: duration(backoff) };
      });
      return { name: entity.kind, expire: duration(entity.expire), storage: entity.storage, methods };
    });
    this.#manifest = { status: 200, body: stringify({ kinds }, "manifest") };
  }

  /** Never rejects. */
  async handle(verb: string, path: string, body: string, connection: Connection): Promise<Result> {
    if (verb !== "POST") return path === "/.well-known/meshnode-entities" ? this.#manifest : problem(404, "not found");
    const dot = path.lastIndexOf(".");
    const entity = this.#entities.get(path.slice(1, dot));
    if (!entity) return problem(501, `this app has no method ${path.slice(1)}`);
    const envelope = parseEnvelope(body);
    if (!envelope) return problem(400, "the body is not a call to an entity");
    try {
      try {
        return { status: 200, body: await invoke(entity, path.slice(dot + 1), envelope, connection) };
      } catch (error) {
        if (!(error instanceof EntityError)) throw error;
        return problem(error.status, error.message, error.data); // throws if the data is invalid
      }
    } catch (error) {
      if (!connection.signal.aborted) console.error(`${path.slice(1)} failed for key ${JSON.stringify(envelope.key)}:`, error);
      return problem(500, error instanceof JsonError ? error.message : "the handler failed; see the app's log");
    }
  }
}

function parseEnvelope(body: string): Envelope | undefined {
  try {
    const envelope = parse(body);
    return typeof envelope.key === "string" && Number.isInteger(envelope.schema) && envelope.schema >= 0 ? envelope : undefined;
  } catch {
    return undefined;
  }
}
