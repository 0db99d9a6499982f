import { useFind, useMutation, usePresence, useQuery } from "meshnode/react";
import { memo, type SyntheticEvent } from "react";
import type { Issue } from "./app.js";
import { Avatar, Stale, takeFields, useApp, useEdit } from "./shared.js";

/** One watch follows both the matches and their summaries. */
export function MyIssues() {
  const { client, user } = useApp();
  const page = useFind(client, "issue", "assignee", { equals: user, query: "Summary" });
  return (
    <>
      <div className="bar">
        <h2>My issues</h2>
      </div>
      <Stale {...page} />
      <ul>
        {page.data?.entities.map(({ key, result }) => (
          <Row key={key} id={key} issue={result} />
        ))}
      </ul>
      {page.data?.entities.length === 0 && <p className="empty">Nothing is assigned to you.</p>}
      {page.data?.next && <p className="hint">Only the first 100 issues are shown.</p>}
    </>
  );
}

export function Team({ team }: { team: string }) {
  const { client, onError } = useApp();
  const members = useQuery(client, "team.Members", team);
  const join = useMutation(client, "team.Join");
  const leave = useMutation(client, "team.Leave");
  // The refused watch recovers by itself once the user has joined.
  if (members.error?.status === 403) {
    return (
      <div className="empty">
        <h2 className="team">{team}</h2>
        <p>Only members see this team's issues.</p>
        <button
          type="button"
          className="primary"
          disabled={join.pending}
          onClick={() => join.mutate(team).catch(onError)}
        >
          Join team
        </button>
      </div>
    );
  }
  if (!members.data) return <Stale {...members} />;
  return (
    <>
      <div className="bar">
        <h2 className="team">{team}</h2>
        <People team={team} />
        <button type="button" onClick={() => leave.mutate(team).catch(onError)}>
          Leave
        </button>
      </div>
      <NewIssue team={team} />
      <TeamIssues team={team} />
    </>
  );
}

function People({ team }: { team: string }) {
  const [everyone] = usePresence(useApp().client, "team", team, {});
  const users = [...new Set(everyone.map(({ user }) => user))].sort();
  return (
    <div className="people">
      <span className="hint">Here now</span>
      {users.map((user) => (
        <Avatar key={user} user={user} />
      ))}
    </div>
  );
}

function NewIssue({ team }: { team: string }) {
  const { client, onError } = useApp();
  const create = useMutation(client, "issue.Create");
  function submit(event: SyntheticEvent<HTMLFormElement>) {
    const fields = takeFields(event);
    const issue = { title: String(fields.get("title")), private: fields.has("private") };
    create.mutate(`${team}/${crypto.randomUUID()}`, issue).catch(onError);
  }
  return (
    <form className="bar" onSubmit={submit}>
      <input
        name="title"
        aria-label="Title"
        placeholder="New issue"
        maxLength={140}
        autoComplete="off"
        required
      />
      <label>
        <input type="checkbox" name="private" /> Private
      </label>
      <button type="submit" className="primary">
        Add
      </button>
    </form>
  );
}

/** A long list watches only the keys, so that an edit sends one row instead of the whole page. */
function TeamIssues({ team }: { team: string }) {
  const page = useFind(useApp().client, "issue", "team", {
    prefix: `${team}/`,
    reverse: true,
    limit: 1000,
  });
  return (
    <>
      <Stale {...page} />
      <ul>
        {page.data?.entities.map(({ key }) => (
          <LiveRow key={key} id={key} />
        ))}
      </ul>
      {page.data?.entities.length === 0 && <p className="empty">No issues yet.</p>}
      {page.data?.next && <p className="hint">Only the newest issues are shown.</p>}
    </>
  );
}

const LiveRow = memo(({ id }: { id: string }) => {
  const { data, stale, error } = useQuery(useApp().client, "issue.Summary", id);
  if (data) return <Row id={id} issue={data} stale={!!stale} />;
  return (
    error?.status !== 403 && (
      <li className="row" aria-busy>
        <Stale stale={stale} error={error} />
      </li>
    )
  );
});

function Row({ id, issue, stale = false }: { id: string; issue: Issue; stale?: boolean }) {
  const { selected, select, onError } = useApp();
  const edit = useEdit();
  return (
    <li className="row" aria-busy={stale} aria-current={id === selected}>
      <input
        type="checkbox"
        aria-label={`Done: ${issue.title}`}
        checked={issue.done}
        onChange={() => edit.mutate(id, { done: !issue.done }).catch(onError)}
      />
      <button type="button" onClick={() => select(id)}>
        {issue.title}
      </button>
      {issue.private && <span className="tag">Private</span>}
      {issue.assignee && <Avatar user={issue.assignee} />}
    </li>
  );
}
