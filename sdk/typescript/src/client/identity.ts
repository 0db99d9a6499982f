// Decides which tokens belong to the same user: those with the same issuer, subject and tenant.
// The Python SDK has the same rules, and sdk/conformance/identities.json has the cases for both.

// These match a claim's name as `wordsOf` returns it.
const identifier = "id|uuid|slug|code|key|name|number";
const tenant = "org|organi[sz]ation|tenant|workspace|team|account|actor";
const namesTenant = new RegExp(`(^| )(${tenant})( ?(${identifier}))?$|^(tid|act)$`);
const namesRights = /(^| )(roles?|groups?|permissions?)$/;

/** The members that identify a tenant that is an object, in the order of preference. */
const identifiers = ["sub", ...identifier.split("|")];

/**
 * Returns a text that is equal for the claims of tokens that may replace each other. `paths` names
 * further claims that count, with dots between the levels.
 */
export function identityOf(claims: Record<string, any>, paths: readonly string[]): string {
  const counted = new Set(["iss", "sub", "o.id", ...paths]);
  const parts: unknown[] = [];
  const visit = (value: unknown, prefix: string, inRights: boolean) => {
    if (Array.isArray(value)) {
      for (const element of value) visit(element, prefix, inRights);
      return;
    }
    for (const [name, claim] of isObject(value) ? Object.entries(value) : []) {
      const path = prefix + name;
      const words = wordsOf(name);
      if (counted.has(path)) {
        parts.push({ [path]: claim });
      } else if (!inRights && namesTenant.test(words) && !isLabel(words, value as object)) {
        for (const id of idsOf(claim)) parts.push({ [path]: id });
      }
      visit(claim, `${path}.`, inRights || namesRights.test(words));
    }
  };
  visit(claims, "", false);
  return canonical(parts);
}

/** Reports whether a claim such as `org_name` only describes the `org_id` beside it. */
function isLabel(words: string, siblings: object): boolean {
  const id = words.replace(/(name|slug)$/, "id");
  return (
    id !== words && Object.entries(siblings).some(([name, value]) => value && wordsOf(name) === id)
  );
}

/** Returns what identifies a tenant, without such attributes as its logo or the user's role. */
function idsOf(claim: unknown): unknown[] {
  if (Array.isArray(claim)) return claim.flatMap(idsOf);
  if (!isObject(claim)) return claim === null || typeof claim === "boolean" ? [] : [claim];
  const members = Object.entries(claim).filter(([name]) => !namesRights.test(wordsOf(name)));
  for (const wanted of identifiers) {
    const member = members.find(([name]) => wordsOf(name) === wanted);
    if (member) return [member[1]];
  }
  // Any other member may be the identifier. Keycloak has the tenant's name as the key of an object.
  return members.map(([name, value]) => (isObject(value) ? name : { [name]: value }));
}

/** Turns "https://example.com/activeOrg_id" into "active org id". */
function wordsOf(name: string): string {
  return name
    .replace(/^https?:\/\/[^/]*/, "")
    .replace(/([a-z0-9])([A-Z])/g, "$1 $2")
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, " ")
    .trim();
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Returns a text that ignores the order of members and of elements, which providers vary. */
function canonical(value: any): string {
  if (typeof value !== "object" || !value) return `${typeof value}${JSON.stringify(`${value}`)}`;
  const parts = Object.entries(value).map(
    ([name, part]) => (Array.isArray(value) ? "" : JSON.stringify(name)) + canonical(part),
  );
  return `[${parts.sort()}]`;
}
