import { CallError } from "../common/errors.js";
import type { Allowance, Link } from "./link.js";
import type { Answers } from "./request.js";
import type { Bearer } from "./token.js";

const maxUnread = 8 << 20; // characters

/** The line that starts an operation. */
export interface Start {
  type: "call" | "subscribe" | "watch";
  allowance: Allowance;
  bearer: Bearer;
  /** Is evaluated when the line is sent, so that its timeout or presence is current. */
  body(): string;
}

/**
 * One attempt of a call or subscription on a socket. It returns the node's lines in order and without
 * holes, and then throws. Always close it.
 */
export class Operation implements Answers {
  received = 0;
  #unread: { line: any; size: number }[] = [];
  #unreadSize = 0;
  #error: CallError | undefined;
  #reader: { resolve(line: any): void; reject(error: CallError): void } | undefined;

  constructor(
    readonly link: Link,
    readonly id: number,
    readonly start: Start,
  ) {}

  next(): Promise<any> {
    return new Promise((resolve, reject) => {
      const oldest = this.#unread.shift();
      if (oldest) {
        this.#unreadSize -= oldest.size;
        resolve(oldest.line);
      } else if (this.#error) {
        reject(this.#error);
      } else {
        this.#reader = { resolve, reject };
      }
    });
  }

  push(line: unknown, size: number) {
    if (this.#unreadSize > maxUnread) {
      this.fail(new CallError("over 8 MiB of the stream are unread; consume it faster", "unknown"));
    }
    if (this.#error) return;
    this.received += size;
    if (this.#reader) {
      this.#reader.resolve(line);
      this.#reader = undefined;
    } else {
      this.#unread.push({ line, size });
      this.#unreadSize += size;
    }
  }

  /** Ignores further lines. The node keeps the operation, and so its presence, until `close`. */
  fail(error: CallError) {
    this.#error ??= error;
    this.#reader?.reject(this.#error);
  }

  /** Fails at once, without the unread lines. */
  abort(error: CallError) {
    this.#unread = [];
    this.fail(error);
    this.close();
  }

  setPresence(json: string) {
    this.link.update(this, `"presence":${json}`);
  }

  sync(token: number) {
    this.link.update(this, `"sync":${token}`);
  }

  close() {
    this.link.update(this, `"cancel":true`);
    this.link.remove(this);
  }
}
