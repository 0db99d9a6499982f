import { EffectError, EntityError, isError } from "../common/errors.js";
import { parse } from "../common/json.js";
import { indexState, type Route } from "../entity/route.js";
import { jsonSchemaOf, validate } from "../entity/schema.js";
import type { Entity } from "../types/entity.js";
import type { Workflow } from "../types/workflow.js";
import { isWorkflow } from "../workflow/workflow.js";
import { checkInterceptors, type Interceptor } from "./interceptors.js";

/** The entities of one process, whose kinds are distinct. It never changes. */
export class App {
  readonly interceptors: readonly Interceptor[];
  #entities = new Map<string, Entity>();
  #routes = new Map<string, Route>();
  #workflows = new Map<string, Workflow>(); // by the names of their instances' calls

  constructor(entities: Entity | Entity[], interceptors: readonly Interceptor[] = []) {
    this.interceptors = checkInterceptors(interceptors);
    for (const entity of [entities].flat()) {
      if (this.#entities.has(entity.kind)) {
        throw new TypeError(`the kind ${entity.kind} is defined twice`);
      }
      this.#entities.set(entity.kind, entity);
      if (isWorkflow(entity)) {
        for (const method of ["Advance", "Step", "Interrupt", "Close", "LimitKey"]) {
          this.#workflows.set(`${entity.kind}.${method}`, entity);
        }
      }
      for (const [method, handler] of new Map(entity.handlers).set("IndexState", indexState)) {
        const name = `${entity.kind}.${method}`;
        this.#routes.set(name, { name, entity, handler });
      }
    }
    for (const { name, handler } of this.#routes.values()) {
      const hidden = handler.participants?.find(({ kind }) => this.#routes.has(`${kind}.key`));
      if (hidden) {
        throw new TypeError(
          `${name}: a participant's key would hide the method ${hidden.kind}.key; ` +
            "rename that method",
        );
      }
    }
  }

  /** Returns the kinds of the manifest. */
  kinds(): unknown[] {
    return Array.from(this.#entities.values(), manifestOf);
  }

  entity(kind: string): Entity | undefined {
    return this.#entities.get(kind);
  }

  /** Returns the workflow of a call to an instance, such as "checkout.Advance". */
  workflowOf(name: string): Workflow | undefined {
    return this.#workflows.get(name);
  }

  /** Reports whether the app has the kind of a full name. */
  serves(name: string): boolean {
    return this.#entities.has(name.slice(0, name.lastIndexOf(".")));
  }

  route(name: string): Route {
    const route = this.#routes.get(name);
    if (!route) throw new EntityError(501, `this app has no method ${name}`);
    return route;
  }

  /**
   * Throws if this app would reject an encoded message or timer, so that its sender fails instead
   * of its delivery.
   */
  checkDelivery(where: string, name: string, encoded: string) {
    if (!name.includes(".")) {
      throw new EffectError(`${where}: method ${name}: want a full name, such as "stock.Reserve"`);
    }
    if (!this.serves(name)) return;
    const handler = this.#routes.get(name)?.handler;
    if (!handler) throw new EffectError(`${where}: there is no method ${name}`);
    if (handler.query) {
      throw new EffectError(
        `${where}: ${name} is a query, which cannot receive messages or timers; name a method`,
      );
    }
    try {
      const output = handler.request && validate(handler.request, parse(encoded).request);
      if (output instanceof Promise) {
        output.catch(() => {}); // an asynchronous schema decides on delivery
      }
    } catch (error) {
      throw isError(error, "EntityError")
        ? new EffectError(`${where}: ${name}: ${error.message}`)
        : error;
    }
  }
}

function manifestOf(entity: Entity): unknown {
  const { kind, expire, storage, schema, handlers } = entity;
  if (isWorkflow(entity)) {
    const { concurrency, cron, zone, overlap, limit, input } = entity.workflow;
    const workflow = {
      concurrency,
      cron,
      zone,
      overlap,
      limit: limit && { ...limit, key: limit.key !== undefined },
      input_schema: jsonSchemaOf(input),
      validates: input ? true : undefined,
    };
    return { name: kind, expire, workflow };
  }
  const methods = Array.from(handlers, ([name, handler]) => ({
    name,
    query: handler.query || undefined,
    internal: handler.internal || undefined,
    cached_read: handler.cachedRead || undefined,
    inline: name === "Authorize" || undefined,
    timeout: handler.timeout,
    concurrency: handler.concurrency,
    attempts: handler.attempts,
    backoff: handler.backoff,
    participants: handler.participants,
    request_schema: jsonSchemaOf(handler.request),
  }));
  const versions = entity.indexes.map(({ name, version }) => ({ name, version }));
  const indexes = versions.length > 0 ? versions : undefined;
  return { name: kind, expire, concurrency: entity.concurrency, storage, schema, methods, indexes };
}
