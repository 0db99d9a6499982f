// Decides what `run.race` and `run.all` return or throw.
import { format } from "node:util";
import type { NamedOutcome } from "../types/workflow.js";
import { type Branch, outcomesPatch } from "./branch.js";

/** Returns the branch that decides a race, given all in the order in which they have settled. */
export function winnerOf(settled: Branch[]): Branch {
  const first = settled[0]!;
  const failed = settled.filter((branch) => branch.outcome!.status === "failed");
  const winner =
    failed.find((branch) => branch.shieldFailed) ?? // its compensation
    failed.find((branch) => branch === first) ??
    settled.find((branch) => branch.outcome!.status === "completed") ??
    failed[0] ??
    first;
  return winner !== first && first.instance.patched(outcomesPatch) ? winner : first;
}

/** Returns the error for a group of the parent's branches. Without names, they have their index. */
export function withOutcomes(
  parent: Branch,
  error: any,
  branches: Branch[],
  names?: string[],
): unknown {
  const outcomes = branches.flatMap(({ outcome, nested }, i): NamedOutcome[] => {
    const name = names?.[i] ?? `${i}`;
    return [
      { ...outcome!, name },
      ...nested.map((inner) => ({ ...inner, name: `${name}/${inner.name}` })),
    ];
  });
  if (parent.parent) parent.nested = parent.nested.concat(outcomes);
  let carrier = error;
  if (Object(error) !== error) carrier = new Error(format("%s", error), { cause: error });
  else if (!Object.isExtensible(error)) carrier = Object.create(error);
  // It is not enumerable, because it contains the error itself.
  return Object.defineProperty(carrier, "outcomes", { value: outcomes, configurable: true });
}
