import { useState } from "preact/hooks";
import { post, query } from "./api";
import { Bar, Name } from "./cluster";
import { Confirm } from "./confirm";
import { count, list, millis, percent, rate } from "./format";
import { Failure } from "./request";
import type { Mesh, Rollout } from "./types";

// Rollouts compares the versions of each rollout, and lets an admin set or clear one.
export function Rollouts({ mesh }: { mesh: Mesh }) {
  const [asked, ask] = useState<{ service: string; label: string; path: string; effect: string }>();
  const [error, setError] = useState<Error>();
  const set = (form: HTMLFormElement) => {
    const { service, ...to } = Object.fromEntries(new FormData(form)) as Record<
      "service" | "version" | "percent",
      string
    >;
    ask({
      service,
      label: "Set",
      path: `set${query(to)}`,
      effect: `The members with version ${to.version} get ${to.percent}% of its keys.`,
    });
  };
  const clear = (service: string) =>
    ask({
      service,
      label: "Clear",
      path: "clear",
      effect: "Its keys spread over all members, whatever their versions.",
    });
  if (mesh.services.length === 0 && !mesh.rollouts?.length) return null;
  return (
    <section class="panel rollouts">
      <h2>Rollouts</h2>
      {mesh.rollouts?.map((r) => (
        <Versions key={r.service} rollout={r} clear={() => clear(r.service)} />
      ))}
      {error && <Failure error={error} action="Changing a rollout" needs="admin" />}
      <form
        class="buttons"
        onSubmit={(e) => {
          e.preventDefault();
          set(e.currentTarget);
        }}
      >
        <select name="service" aria-label="Service" required>
          {mesh.services.map((s) => (
            <option key={s.name}>{s.name}</option>
          ))}
        </select>
        <input name="version" aria-label="App version" placeholder="App version" required />
        <input
          name="percent"
          type="number"
          aria-label="Percent"
          placeholder="Percent"
          required
          min="0"
          max="100"
        />
        <button type="submit">Set rollout</button>
      </form>
      {asked && (
        <Confirm
          question={`${asked.label} the rollout?`}
          effect={asked.effect}
          label={asked.label}
          danger={false}
          no={() => ask(undefined)}
          yes={() =>
            post(`v1/rollouts/${encodeURIComponent(asked.service)}/${asked.path}`).then(
              () => setError(undefined),
              setError,
            )
          }
        >
          <b>{asked.service}</b>
        </Confirm>
      )}
    </section>
  );
}

function Versions({ rollout: r, clear }: { rollout: Rollout; clear: () => void }) {
  return (
    <div data-rollout={r.service}>
      <div class="buttons">
        <p>
          <b>{r.service}</b>: {r.percent}% to {r.version}
        </p>
        <button type="button" onClick={clear}>
          Clear
        </button>
      </div>
      {r.warning && <p class="problem">{r.warning}</p>}
      <table>
        <thead>
          <tr>
            <th scope="col">Version</th>
            {["Keys", "Calls/s", "Errors/s", "p50", "p99"].map((t) => (
              <th key={t} scope="col" class={t === "p50" ? "number roomy" : "number"}>
                {t}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {r.versions.map(({ version, members, share, served }) => (
            <tr key={version}>
              <th scope="row">
                <b>
                  <Name of={version || "–"} />
                </b>
                <small class="cut">{list(members)}</small>
              </th>
              <td class="number">
                {percent(share)}
                <Bar part={share} />
              </td>
              <td class="number">{rate(served.calls_s)}</td>
              <td class={`number${served.errors_s > 0 ? " bad" : ""}`}>{rate(served.errors_s)}</td>
              <td class="number roomy">{millis(served.p50_ms)}</td>
              <td class="number">{millis(served.p99_ms)}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

const shown = 10; // overrides per service
const reasons: Record<string, string> = {
  hot: ", more than a member’s share",
  state: ", and too much state to move",
};

export function Balancing({ mesh }: { mesh: Mesh }) {
  const keyOf = (service: string, partition: number) =>
    mesh.hot_keys?.find((k) => k.service === service && k.partition === partition)?.key;
  return (
    <section class="panel">
      <h2>Balancing is {mesh.paused ? "paused" : mesh.planner ? "on" : "off"}</h2>
      {!mesh.plans && <p class="empty">No keys are placed by load.</p>}
      {Object.entries(mesh.plans ?? {}).map(([service, { weights = {}, overrides = [] }]) => (
        <ul key={service} class="views">
          {Object.entries(weights).map(([name, part]) => (
            <li key={name}>
              <b>
                {service}: {name} has {part}% of its weight
              </b>{" "}
              <small>It was overloaded.</small>
            </li>
          ))}
          {[...overrides]
            .sort((a, b) => b.share - a.share)
            .slice(0, shown)
            .map((o) => {
              const key = keyOf(service, o.partition);
              return (
                <li key={o.partition}>
                  <b>
                    {service}: partition {o.partition}
                    {key && ` (key ${key})`} is on {o.member}
                  </b>{" "}
                  <small>
                    It had {percent(o.share)} of the load{reasons[o.reason]}.
                  </small>
                </li>
              );
            })}
          {overrides.length > shown && <li>and {count(overrides.length - shown)} more</li>}
        </ul>
      ))}
    </section>
  );
}
