/**
 * Throws for the options that remain after the known ones, because ignoring them would hide a
 * mistake.
 */
export function rejectOptions(where: string, unknown: object) {
  for (const [name, value] of Object.entries(unknown)) {
    if (value === undefined) continue;
    const hint = name === "delay" ? "; use after" : "";
    throw new TypeError(`${where}: there is no option ${name}${hint}`);
  }
}
