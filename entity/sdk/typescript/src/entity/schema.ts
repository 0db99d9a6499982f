import { EntityError } from "../common/errors.js";
import { pathSegment } from "../common/json.js";
import type { PathStep, Schema, Verdict } from "../types/schema.js";

const maxIssues = 20; // with maxText, this keeps an error below the node's limit
const maxText = 300;

/**
 * Returns the schema's output, or throws an EntityError with status 400. It returns a promise if
 * the schema does.
 */
export function validate(schema: Schema, request: unknown): unknown {
  const verdict = schema["~standard"].validate(request);
  return "then" in verdict ? Promise.resolve(verdict).then(outputOf) : outputOf(verdict);
}

function outputOf(verdict: Verdict): unknown {
  if (!verdict.issues) return verdict.value;
  const issues = [...verdict.issues].slice(0, maxIssues).map(({ path = [], message }) => ({
    path: Array.from(path, keyOf),
    message: clip(message),
  }));
  const texts = issues.map(
    ({ path, message }) => `request${path.map(pathSegment).join("")}: ${message}`,
  );
  throw new EntityError(400, texts.join("; "), { issues });
}

function keyOf(step: PathStep): string | number {
  const key = typeof step === "object" ? step.key : step;
  return typeof key === "number" ? key : clip(key);
}

/** Shortens text that may quote the request. */
function clip(text: PropertyKey): string {
  return String(text)
    .slice(0, maxText)
    .replace(/\p{Surrogate}/gu, "\ufffd");
}

/** Returns the JSON Schema of the input, if the library can express it. */
export function jsonSchemaOf(schema: Schema | undefined): unknown {
  try {
    return schema?.["~standard"].jsonSchema?.input({
      target: "draft-2020-12",
      libraryOptions: { unrepresentable: "any" },
    });
  } catch {
    return undefined; // it only documents the request, which is validated all the same
  }
}
