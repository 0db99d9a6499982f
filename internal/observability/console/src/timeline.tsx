import { useState } from "preact/hooks";
import { age, day, millis, time } from "./format";
import { elements, member } from "./json";

// Package workflowrpc declares Status and Entry. Their times are Unix milliseconds.
export interface Status {
  status: string;
  detail?: string;
  started: number;
  updated: number;
  entries: number;
  cancel_requested?: boolean;
  node?: string;
  steps?: { op: string; attempt: number; began?: number }[];
}

export interface Entry {
  type: string;
  time: number;
  op?: string;
  value?: string; // JSON, shortened
  error?: { status: number; detail: string; canceled?: boolean };
  began?: number;
  delay_ms?: number;
  id?: string;
  target?: { method?: string; workflow?: string; key: string };
}

const maxValue = 300; // characters shown
const pageRows = 100;

function parseEntry(text: string): Entry {
  const [entry, value] = [JSON.parse(text), member(text, "value")];
  return "value" in entry
    ? { ...entry, value: value.length > maxValue ? `${value.slice(0, maxValue)}…` : value }
    : entry;
}

// readJournal extends the known entries to a length. It rereads the last one, which differs if the
// run has started over.
export async function readJournal(
  known: Entry[],
  length: number,
  read: (from: number) => Promise<string>,
): Promise<Entry[]> {
  const all = known.slice(0, -1);
  for (let more = true; more && all.length < length; ) {
    const page = elements(await read(all.length));
    all.push(...page.map(parseEntry));
    more = page.length > 0;
  }
  return JSON.stringify(all[known.length - 1]) === JSON.stringify(known.at(-1))
    ? all.slice(0, length)
    : readJournal([], length, read);
}

// Row is an attempt of a step, another operation from its beginning to its result, or an instant
// such as the start.
interface Row {
  op: string;
  note?: string;
  from: number;
  to?: number; // absent while it lasts
  tone: string;
  text: string;
}

const duration = (ms: number) => (ms < 60_000 ? millis(Math.max(ms, 0)) : age(ms / 1000));

function outcome(e: Entry) {
  if (e.error?.canceled) return { tone: "warn", text: "canceled" };
  if (e.error) {
    return {
      tone: "bad",
      text:
        `${e.error.status}: ${e.error.detail}` +
        (e.delay_ms ? `; retry in ${duration(e.delay_ms)}` : ""),
    };
  }
  if (e.value === undefined && e.op?.startsWith("signal:")) {
    return { tone: "warn", text: "timed out" };
  }
  return { tone: "good", text: e.type === "patch" ? e.id! : (e.value ?? "") };
}

function rowsOf(journal: Entry[], status: Status): Row[] {
  const [rows, waits, attempts] = [[] as Row[], new Map<string, Row>(), new Map<string, number>()];
  for (const e of journal) {
    const [op, due] = [e.op ?? e.type, e.time + (e.delay_ms ?? 0)];
    if (e.type === "wait") {
      rows.push({
        op,
        note: e.target && `${e.target.method ?? e.target.workflow} ${e.target.key}`,
        from: e.time,
        tone: "",
        text: e.delay_ms ? `waits until ${day(due)}, ${time(due)}` : "waits",
      });
      waits.set(op, rows.at(-1)!);
    } else if (waits.has(op)) {
      Object.assign(waits.get(op)!, { to: e.time }, outcome(e));
      waits.delete(op);
    } else {
      const failed = attempts.get(op) ?? 0;
      attempts.set(op, e.type === "attempt" ? failed + 1 : 0);
      rows.push({
        op,
        note: e.began ? `attempt ${failed + 1}` : "",
        from: e.began ?? e.time,
        to: e.time,
        ...outcome(e),
      });
    }
  }
  if (journal.at(-1)!.type === "end") {
    for (const row of waits.values()) {
      Object.assign(row, { to: journal.at(-1)!.time, text: "not finished" });
    }
  }
  return rows.concat(
    (status.steps ?? []).map((s) => ({
      op: s.op,
      note: `attempt ${s.attempt}`,
      from: s.began ?? Date.now(),
      tone: "",
      text: s.began ? "running" : "queued",
    })),
  );
}

// Timeline shows the latest rows of a journal that is not empty.
export function Timeline({ status, journal }: { status: Status; journal: Entry[] }) {
  const [limit, setLimit] = useState(pageRows);
  const [all, now] = [rowsOf(journal, status), Date.now()];
  const rows = all.slice(-limit);
  const [first, last] = [
    Math.min(...rows.map((r) => r.from)),
    Math.max(...rows.map((r) => r.to ?? now)),
  ];
  const share = (ms: number) => `${(99 * Math.max(ms, 0)) / Math.max(last - first, 1)}%`;
  return (
    <>
      {all.length > limit && (
        <div class="buttons">
          <button type="button" onClick={() => setLimit(2 * limit)}>
            Show earlier
          </button>
        </div>
      )}
      <ol class="run-timeline" aria-label="Timeline">
        {rows.map(({ op, note, from, to = now, tone, text }) => {
          const [, type, name = op, occurrence = "1"] = /^(\w+):(.*):(\d+)$/s.exec(op) ?? [];
          return (
            <li data-tone={tone}>
              <small title={day(from)}>{time(from)}</small>
              <div>
                {type} <b>{name}</b>
                {occurrence !== "1" && ` #${occurrence}`} <small>{note}</small>
                <pre>{text}</pre>
              </div>
              <span aria-hidden="true">
                <i style={{ marginLeft: share(from - first), width: share(to - from) }} />
              </span>
              <small>{type && duration(to - from)}</small>
            </li>
          );
        })}
      </ol>
    </>
  );
}
