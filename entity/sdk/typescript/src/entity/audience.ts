import { stringify } from "../common/json.js";
import type { Audience } from "../types/context.js";

/**
 * Returns an audience as JSON, or undefined for everyone. Unlike other options, undefined is an
 * error, which would reveal a private event.
 */
export function encodeAudience(where: string, audience: Audience | undefined): string | undefined {
  if (audience === undefined) return undefined;
  if (Object.prototype.toString.call(audience) !== "[object Object]") {
    throw new TypeError(`${where}: want an audience, such as { to: { user: "alice" } }`);
  }
  const members = [];
  for (const [option, selector] of Object.entries(audience)) {
    if (option !== "to" && option !== "except") {
      throw new TypeError(`${where}: there is no option ${option}; use to or except`);
    }
    const [field, ...others] = Object.keys(selector ?? {});
    if ((field !== "user" && field !== "connection") || others.length > 0) {
      throw new TypeError(`${where}: ${option}: want either { user } or { connection }`);
    }
    const id = selector[field];
    if (option === "except" && field === "connection" && id === undefined) continue;
    if (typeof id !== "string" || !id) {
      throw new TypeError(`${where}: ${option}.${field}: want a string that is not empty`);
    }
    members.push(`"${option}":{"${field}":${stringify(id, field)}}`);
  }
  return members.length > 0 ? `{${members.join()}}` : undefined;
}
