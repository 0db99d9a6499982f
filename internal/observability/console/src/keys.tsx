import { useEffect, useState } from "preact/hooks";
import { get, query } from "./api";
import { Name } from "./cluster";
import { age, count, list, plural } from "./format";
import { lookOf } from "./members";
import { Ring } from "./ring";
import type { Change, Explanation, KeyOwners, Mesh } from "./types";

const pause = 150; // after a keystroke, in milliseconds

interface Answer {
  owners: KeyOwners;
  explanation?: Explanation; // comes later: all members are asked for it
}

// useAnswer asks for the owners of a key, and again when the table has changed.
function useAnswer(key: string, service: string, table: string): [Answer | undefined, string] {
  const [answer, setAnswer] = useState<Answer>();
  const [problem, setProblem] = useState("");
  useEffect(() => {
    const stop = new AbortController();
    const timer = setTimeout(async () => {
      if (!key) return setAnswer(undefined);
      try {
        const [owners] = await get<[KeyOwners]>(
          `v1/owner${query({ key, service, n: "4" })}`,
          stop.signal,
        );
        setAnswer({ owners });
        setProblem("");
        setAnswer({
          owners,
          explanation: await get<Explanation>(`v1/explain${query({ key, service })}`, stop.signal),
        });
      } catch (e) {
        if (!stop.signal.aborted) setProblem((e as Error).message);
      }
    }, pause);
    return () => {
      clearTimeout(timer);
      stop.abort();
    };
  }, [key, service, table]);
  return [answer, problem];
}

export function Keys({ mesh, words }: { mesh: Mesh; words: URLSearchParams }) {
  const [key, setKey] = useState(words.get("key") ?? "");
  const [service, setService] = useState(words.get("service") ?? "");
  const [answer, problem] = useAnswer(
    key,
    service,
    JSON.stringify([
      mesh.fingerprint,
      mesh.plans,
      mesh.rollouts?.map((r) => [r.version, r.percent]),
    ]),
  );
  useEffect(() => {
    const asked = { ...(key && { key }), ...(service && { service }) };
    history.replaceState(null, "", `#keys${key || service ? query(asked) : ""}`);
  }, [key, service]);
  return (
    <div class="split keys">
      <div class="side">
        <section class="panel">
          <h2>Who owns the keys</h2>
          <Ring
            look={lookOf(mesh.members)}
            partitions={mesh.partitions}
            marked={key ? answer?.owners.owners : undefined}
          />
        </section>
      </div>
      <div>
        <section class="panel">
          <label class="ask">
            <span>Where does a key live?</span>
            <input
              type="text"
              value={key}
              placeholder="Type a key, such as alice"
              autocomplete="off"
              autocapitalize="off"
              spellcheck={false}
              onInput={(e) => setKey(e.currentTarget.value)}
            />
          </label>
          {mesh.services.length > 0 && (
            <label class="of">
              Service{" "}
              <select value={service} onChange={(e) => setService(e.currentTarget.value)}>
                <option value="">any (all members)</option>
                {mesh.services.map((s) => (
                  <option key={s.name} value={s.name}>
                    {s.name} ({plural(s.members, "member")})
                  </option>
                ))}
              </select>
            </label>
          )}
          {problem && (
            <p class="problem" role="alert">
              {problem}
            </p>
          )}
          {!key && (
            <p class="empty">
              Every node computes the same answer, without asking anybody. Type a key to see it.
            </p>
          )}
          <div aria-live="polite">
            {key && answer && <Owners mesh={mesh} owners={answer.owners} />}
          </div>
        </section>
        {key && answer && !problem && <Views explanation={answer.explanation} />}
      </div>
    </div>
  );
}

function Owners({ mesh, owners }: { mesh: Mesh; owners: KeyOwners }) {
  const { colour } = lookOf(mesh.members);
  const zone = (name: string) => mesh.members.find((m) => m.name === name)?.zone;
  const [owner, ...replicas] = owners.owners;
  if (!owner) return <p class="empty">No member owns keys now.</p>;
  return (
    <>
      <ol class="owners">
        {owners.owners.map((name, i) => (
          <li key={name} data-rank={i}>
            <small>{i === 0 ? "Owner" : `Replica ${i}`}</small>
            <b>
              <i class={`swatch ${colour.get(name) ?? ""}`} />
              <Name of={name} />
            </b>
            <small class="cut">{zone(name) || "no zone"}</small>
          </li>
        ))}
      </ol>
      <p>
        <q>{owners.key}</q> is in partition {count(owners.partition)} of {count(mesh.partitions)}.
        Every call for it goes to <b>{owner}</b>.
        {replicas.length > 0 && (
          <>
            {" "}
            If that node cannot be reached, <b>{replicas[0]}</b> takes over
            {replicas.length > 1 && <>, then {list(replicas.slice(1), 9)}</>}.
          </>
        )}
      </p>
    </>
  );
}

const why = (c: Change) =>
  [
    ["joined", c.joined],
    ["left", c.left],
    ["crashed", c.crashed],
    ["changed", c.changed],
  ]
    .filter(([, names]) => names?.length)
    .map(([verb, names]) => `${list(names as string[])} ${verb}`)
    .join(", ");

function Views({ explanation: x }: { explanation?: Explanation }) {
  if (!x) {
    return (
      <section class="panel">
        <h2>Asking all members whether they agree</h2>
      </section>
    );
  }
  const first = x.members[0];
  const said = new Map<string, string[]>(); // to who says it
  const add = (text: string, node: string) => said.set(text, [...(said.get(text) ?? []), node]);
  for (const m of x.members) {
    const owner =
      `${m.owners[0]?.name ?? "Nobody"} is the owner` +
      (m.held ? ", and waits for the state of the key" : "");
    add(m.ready ? owner : `Not ready: ${m.why}`, m.node);
  }
  for (const s of x.silent) add("No answer", s.node);
  return (
    <section class="panel">
      <h2>
        {x.agree
          ? `All ${plural(x.members.length, "member")} agree`
          : "The members do not agree yet"}
      </h2>
      {first?.last_change && (
        <p>
          It has been so for at least {age(first.age_s)}. The latest change:{" "}
          {first.last_change.cause || why(first.last_change) || "another table"}.
        </p>
      )}
      {first?.placement?.map((text) => (
        <p key={text}>Placement: {text}.</p>
      ))}
      {!x.agree && (
        <ul class="views">
          {[...said].map(([text, nodes]) => (
            <li key={text}>
              <b>{text}</b> <small>{list(nodes, 5)}</small>
            </li>
          ))}
        </ul>
      )}
    </section>
  );
}
