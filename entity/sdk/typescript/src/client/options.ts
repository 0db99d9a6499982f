import type { Duration } from "../common/duration.js";
import type { SocketConstructor } from "./socket.js";
import type { TokenSource } from "./token.js";

/** The options of `new Client`. */
export interface ClientOptions {
  /**
   * The URLs of nodes. A backend spreads its calls over them. The client leaves one that fails, or is
   * silent for two seconds.
   * The default is $MESHNODE_HTTP, or else that of `meshnode dev`; in a test, it is the harness.
   */
  addresses?: string | string[];
  /**
   * A bearer token, null for the anonymous user, or a function that returns either. An undefined or
   * empty token fails the call. Without this option and `addresses`, it is $MESHNODE_APP_TOKEN.
   *
   * A server asks the function for each attempt, in the context of the call. A browser keeps its
   * result until that expires, or until `refreshToken`.
   */
  token?: TokenSource;
  /**
   * The claims that tell users apart besides `iss` and `sub`, as paths with dots, such as
   * "app_metadata.shop". A token of another user fails the earlier calls, and makes the hooks drop
   * their data.
   */
  identityClaims?: string[];
  /**
   * The claims that do not affect what a call does, such as "picture", as paths with dots. A call
   * that waits or is retried takes a newer token only if all other claims are equal, except for
   * those that describe the token itself, such as `exp` and `jti`. Otherwise the call keeps its own
   * token, and fails with the status 401 if that expires.
   */
  ignoredClaims?: string[];
  /**
   * By default, Node.js, Bun and Deno keep one WebSocket per address, and use HTTP where that fails.
   * `true`, or the class of a WebSocket, selects what browsers have by default: a single socket,
   * on which an entity's methods run in order. `false` uses only HTTP.
   */
  socket?: boolean | SocketConstructor;
  /** Makes the requests over HTTP. With it, a backend opens no socket by default. */
  fetch?: typeof fetch;
  /** The default of each call's `timeout`. */
  timeout?: number;
  /**
   * For how many milliseconds after its start a call is retried. The default is 15,000; 0 disables
   * retries.
   */
  retryFor?: number;
  /**
   * How many retries per call the client may spend on the rejections of overloaded nodes, beyond a
   * small reserve. The default is 0.1; Infinity retries them all. Unless it is 0, further calls wait
   * and retry too, as long as the client's unfinished calls do not become more.
   */
  retryBudget?: number;
}

/** The options of `client.withToken`. */
export interface ViewOptions {
  /**
   * The visitor's IP address, which is sent while the token is null. Each address has the limits of
   * one user; without it, all your visitors share those of your server. Take it from your proxy or
   * framework, never from a header that the visitor can set. Anything but one address throws.
   */
  address?: string | null;
}

/** The options of one call, which follow its request. */
export interface CallOptions {
  /**
   * Milliseconds for the call and its retries. Without it, the method's own timeout applies to each
   * attempt.
   */
  timeout?: number;
  /** A durable entity applies only the first call with this key in 24 h, and repeats its result. */
  idempotencyKey?: string;
  /**
   * Lets a handler call another entity's method, or send it a message, outside its own commit. That
   * is not rolled back, repeats if the handler runs again unless it has a fixed id such as
   * `ctx.callId`, and can deadlock until its deadline.
   */
  independent?: boolean;
  /** Cancels the call, which then throws the signal's reason. Its outcome is unknown. */
  signal?: AbortSignal;
}

/** The options of `client.send`. */
export interface SendOptions extends Omit<CallOptions, "idempotencyKey"> {
  /** Postpones the delivery. */
  after?: Duration;
  /** Sending the same id again adds no second call. The default is random. */
  id?: string;
}

/** The options of `client.subscribe`. */
export interface SubscribeOptions {
  /** The id of the last notice that you processed. */
  after?: string;
  /** Ends the subscription. */
  signal?: AbortSignal;
}
