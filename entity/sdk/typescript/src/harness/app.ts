import { App } from "../app/app.js";
import { EntityError } from "../common/errors.js";
import type { Route } from "../entity/route.js";
import type { Context } from "../types/context.js";

/** The method of each kind that runs a test's function. The manifest does not list it. */
export const runMethod = "HarnessRun";

/** The kinds of a test. */
export class TestApp extends App {
  /** The functions that `runMethod` can run, by its request. */
  readonly functions = new Map<unknown, (ctx: Context<any>) => Promise<void>>();

  override route(name: string): Route {
    const entity = this.entity(name.slice(0, name.lastIndexOf(".")));
    if (!entity || name !== `${entity.kind}.${runMethod}`) return super.route(name);
    const run = (ctx: Context<any>, token: unknown) => {
      const fn = this.functions.get(token);
      if (!fn) throw new EntityError(501, `this app has no method ${name}`);
      return fn(ctx);
    };
    return { name, entity, handler: { run, query: false } };
  }
}
