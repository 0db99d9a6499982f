import { stringify } from "../common/json.js";

/**
 * What a run commits besides its state.
 *
 * Invariant: each effect is JSON text, so later changes to its value do not apply.
 */
export class Effects {
  wroteRows = false;
  deleted = false;
  // The collections are created on first use, because most runs need none.
  #timers?: Map<string, string | null>; // null cancels the timer
  #messages?: string[];
  #events?: string[];
  #audiences?: string[]; // by the index of the event, with holes for everyone

  get messageCount(): number {
    return this.#messages?.length ?? 0;
  }

  /** Whether there is an effect that makes a new entity exist, even if its state is unchanged. */
  get createsEntity(): boolean {
    const setsTimer = [...(this.#timers?.values() ?? [])].some(Boolean);
    return setsTimer || this.#events !== undefined;
  }

  /** Replaces the timer of that name, or with null cancels it. */
  setTimer(name: string, timer: string | null) {
    this.#timers ??= new Map();
    this.#timers.set(name, timer);
  }

  send(message: string) {
    this.#messages ??= [];
    this.#messages.push(message);
  }

  publish(event: string, audience: string | undefined) {
    this.#events ??= [];
    if (audience) {
      this.#audiences ??= [];
      this.#audiences[this.#events.length] = audience;
    }
    this.#events.push(event);
  }

  /** Appends the effects to the members of a result. */
  appendTo(members: string[]) {
    if (this.#messages) members.push(`"send":[${this.#messages.join()}]`);
    if (this.#events) members.push(`"publish":[${this.#events.join()}]`);
    if (this.#audiences) {
      const audiences = this.#events!.map((_, i) => this.#audiences![i] ?? "null");
      members.push(`"audiences":[${audiences.join()}]`);
    }
    if (this.deleted) {
      members.push(`"delete":true`);
    } else if (this.#timers) {
      const timers = [...this.#timers.values()].filter(Boolean);
      const canceled = [...this.#timers].filter(([, timer]) => !timer).map(([name]) => name);
      members.push(`"timers":[${timers.join()}]`);
      if (canceled.length > 0) {
        members.push(`"cancel_timers":${stringify(canceled, "cancel_timers")}`);
      }
    }
  }
}
