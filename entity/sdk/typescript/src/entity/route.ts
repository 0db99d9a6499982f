import type { Entity, Handler } from "../types/entity.js";

/** A handler under its full name, such as "cart.Add". */
export interface Route {
  readonly name: string;
  readonly entity: Entity;
  readonly handler: Handler;
}

/** Handles the node's request for the index values of a stored state. */
export const indexState: Handler = { run() {}, query: true };

/** What a run needs to know about the other kinds of its app. */
export interface Routes {
  entity(kind: string): Entity | undefined;
  /** Throws if the app could never accept a message or a timer. */
  checkDelivery(where: string, name: string, encoded: string): void;
}
