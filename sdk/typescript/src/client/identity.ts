// Decides which tokens belong to the same user: those with the same issuer, subject and tenant.
// The Python SDK has the same rules, and sdk/conformance/identities.json has the cases for both.

// These match a claim's name as `wordsOf` returns it.
const tenant = "org|organi[sz]ation|tenant|workspace|team|account|actor";
const id = "id|[gu]?uid|sub";
const label = "slug|code|key|name|number";
const namesTenant = new RegExp(`(^| )(${tenant})( ?(${id}|${label}))?$|^(tid|act)$`);
const namesRights = new RegExp(`(^| )((role|group|permission|membership)s?|(${tenant})s)$`);
const namesPicture = /(^| )(avatar|image|logo|picture)( url)?$/;
/** The members that identify a tenant that is an object, in the order of preference. */
const identifiers = [id, label].map((words) => new RegExp(`^((${tenant}) ?)?(${words})$`));

/** Nobody has verified the claims, so their length and depth must not cause much work. */
const maxPath = 256; // characters
const maxDepth = 12;

/**
 * Returns a text that is equal for the claims of tokens that may replace each other. `paths` names
 * further claims that count, with dots between the levels. It returns nothing for absurd claims.
 */
export function identityOf(claims: object, paths: readonly string[]): string | undefined {
  if (exceedsLimits(claims, 0, 0)) return undefined;
  const counted = new Set(["iss", "sub", "o.id", ...paths]);
  const parts: unknown[] = [];
  const visit = (value: unknown, prefix: string, inRights: boolean) => {
    for (const element of Array.isArray(value) ? value : []) visit(element, prefix, inRights);
    const members = membersOf(value);
    const present = new Set(members.map(({ words }) => words));
    for (const { name, words, claim } of members) {
      const path = prefix + name;
      const isLabelOfId = /(name|slug)$/.test(words) && present.has(`${words.slice(0, -4)}id`);
      const isTenant = !inRights && !isLabelOfId && namesTenant.test(words);
      const ids = counted.has(path) ? [claim] : isTenant ? idsOf(claim) : [];
      if (ids.length > 0) parts.push({ [path]: ids });
      visit(claim, `${path}.`, inRights || namesRights.test(words));
    }
  };
  visit(claims, "", false);
  return canonical(parts);
}

function exceedsLimits(value: unknown, pathLength: number, depth: number): boolean {
  if (pathLength > maxPath || depth > maxDepth) return true;
  const members = typeof value === "object" && value ? Object.entries(value) : [];
  return members.some(([name, part]) => exceedsLimits(part, pathLength + name.length, depth + 1));
}

/** Returns the members of an object that are not null, and none for any other value. */
function membersOf(value: unknown) {
  return Object.entries(isObject(value) ? value : {})
    .filter(([, claim]) => claim !== null)
    .map(([name, claim]) => ({ name, words: wordsOf(name), claim }));
}

/** Returns what identifies a tenant, without such attributes as its logo or the user's role. */
function idsOf(value: unknown): unknown[] {
  if (Array.isArray(value)) return value.flatMap(idsOf);
  if (!isObject(value)) return typeof value === "boolean" ? [] : [value];
  const members = membersOf(value).filter(
    ({ words }) => !namesRights.test(words) && !namesPicture.test(words),
  );
  const matches = identifiers.map((pattern) => members.filter(({ words }) => pattern.test(words)));
  // Without a known identifier, any member may be it, or even its name, as in Keycloak.
  const counted = matches.find((some) => some.length > 0) ?? members;
  return counted.map(({ name, claim }) => ({ [name]: idsOf(claim) }));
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
