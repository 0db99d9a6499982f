// Encodes timers and messages. A mistake fails the sender, because a delivery has no caller to
// tell.

import { type Duration, duration } from "../common/duration.js";
import { EffectError } from "../common/errors.js";
import { stringify } from "../common/json.js";
import { rejectOptions } from "../common/options.js";
import type { Authority } from "../types/context.js";
import type { Entity } from "../types/entity.js";
import { keysIn } from "./participants.js";
import type { Routes } from "./route.js";

export interface MessageOptions extends Authority {
  after?: Duration;
  replyTo?: string;
}

interface Message {
  method: string;
  key: string;
  request: unknown;
}

/** The entity whose handler sends a message. */
interface Sender {
  entity: Entity;
  key: string;
}

/** Returns the JSON of a timer that calls a method of the entity. */
export function encodeTimer(
  app: Routes,
  { kind, handlers }: Entity,
  name: string,
  method: string,
  options: Record<string, any>,
): string {
  const where = `timer ${name}`;
  const { after, every, at, cron, zone, request, ...unknown } = options;
  rejectOptions(where, unknown);
  const schedules = [after, every, at, cron].filter((value) => value !== undefined);
  if (schedules.length !== 1) {
    throw new TypeError(`${where}: want exactly one of after, every, at and cron`);
  }
  if (!handlers.has(method)) throw new EffectError(`${where}: ${kind} has no method ${method}`);
  const when = {
    after: duration(after),
    every: duration(every),
    at: at instanceof Date ? at.toISOString() : at,
    cron,
    zone,
  };
  const timer = stringify({ name, method, request, ...when }, "timer");
  app.checkDelivery(where, `${kind}.${method}`, timer);
  return timer;
}

/** Returns the JSON of a message. Errors name it by its `index` among the run's messages. */
export function encodeMessage(
  app: Routes,
  sender: Sender,
  index: number,
  message: Message,
  options: MessageOptions,
): string {
  const { after, replyTo, asCaller, ...unknown } = options;
  rejectOptions("ctx.send", unknown);
  const members = { after: duration(after), reply_to: replyTo, as_caller: asCaller };
  const text = stringify({ ...message, ...members }, "message");
  app.checkDelivery(`send[${index}]`, message.method, text);
  if (replyTo !== undefined) checkReplyTo(app, sender, replyTo, message);
  return text;
}

/**
 * Throws if the method would reject the report of the message's failure, for which it could then
 * never compensate.
 */
function checkReplyTo(app: Routes, sender: Sender, method: string, message: Message) {
  const where = "ctx.send: replyTo";
  const { kind, handlers, storage } = sender.entity;
  const handler = handlers.get(method);
  if (!handler) {
    const hint = /[.]/.test(method) ? "; name one of its own, without a prefix" : "";
    throw new EffectError(`${where}: ${kind} has no method ${method}${hint}`);
  }
  if (storage === "memory") {
    throw new EffectError(`${where}: ${kind} is in memory; make it durable`);
  }
  const error = { status: 500, code: "Internal", detail: "failed" };
  const failed = { id: "id", ...message, error };
  app.checkDelivery(where, `${kind}.${method}`, stringify({ request: failed }));
  for (const participant of handler.participants ?? []) {
    const isSender = (key: unknown) => participant.kind === kind && key === sender.key;
    const isOtherEntity = (key: unknown) => typeof key === "string" && key !== "" && !isSender(key);
    const keys = keysIn(failed, participant) ?? [];
    if (!keys.every(isOtherEntity)) {
      throw new EffectError(
        `${where}: ${method} has participants in the field "${participant.field}", ` +
          `where the outcome would name no other entity; "key" names the receiver`,
      );
    }
  }
}
