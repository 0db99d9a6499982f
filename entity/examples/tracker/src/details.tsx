import { useMutation, useQuery } from "meshnode/react";
import type { SyntheticEvent } from "react";
import type { Issue } from "./app.js";
import { Avatar, Stale, takeFields, useApp, useEdit } from "./shared.js";

export function Details({ id }: { id: string }) {
  const { client, select } = useApp();
  const summary = useQuery(client, "issue.Summary", id);
  const issue = summary.data;
  return (
    <aside aria-label="Issue">
      <div className="bar">
        <h2>{issue?.title}</h2>
        <button type="button" aria-label="Close" onClick={() => select(null)}>
          ×
        </button>
      </div>
      {summary.error?.status === 403 ? (
        <p className="empty">You cannot see this issue.</p>
      ) : (
        <Stale {...summary} />
      )}
      {issue && <Fields id={id} issue={issue} />}
      {issue && <Comments id={id} />}
    </aside>
  );
}

function Fields({ id, issue }: { id: string; issue: Issue }) {
  const { client, onError } = useApp();
  const { data: members = [] } = useQuery(client, "team.Members", issue.team);
  // The assignee may have left the team.
  const assignees = new Set(members.concat(issue.assignee ?? []));
  const edit = useEdit();
  return (
    <dl>
      <dt>Author</dt>
      <dd>
        <Avatar user={issue.author} /> {issue.author}
      </dd>
      <dt>Assignee</dt>
      <dd>
        <select
          aria-label="Assignee"
          value={issue.assignee ?? ""}
          onChange={({ target }) =>
            edit.mutate(id, { assignee: target.value || null }).catch(onError)
          }
        >
          <option value="">Nobody</option>
          {[...assignees].map((user) => (
            <option key={user}>{user}</option>
          ))}
        </select>
      </dd>
      <dt>Private</dt>
      <dd>
        <label>
          <input
            type="checkbox"
            checked={issue.private}
            onChange={() => edit.mutate(id, { private: !issue.private }).catch(onError)}
          />{" "}
          Only author and assignee
        </label>
      </dd>
      <dt>Review</dt>
      <Review id={id} issue={issue} />
    </dl>
  );
}

function Review({ id, issue }: { id: string; issue: Issue }) {
  const { client, user, onError } = useApp();
  const { data: run } = useQuery(client, "issue.Review", id);
  const request = useMutation(client, "issue.RequestReview");
  const approve = useMutation(client, "issue.Approve");
  const isOpen = run?.status === "running" || run?.status === "waiting";
  return (
    <dd>
      {run && <span className={`tag ${run.status}`}>{run.progress ?? run.status}</span>}
      {isOpen && issue.review?.requester !== user && (
        <button
          type="button"
          disabled={approve.pending}
          onClick={() => approve.mutate(id).catch(onError)}
        >
          Approve
        </button>
      )}
      {!isOpen && !issue.done && (
        <button
          type="button"
          disabled={request.pending}
          onClick={() => request.mutate(id).catch(onError)}
        >
          Request review
        </button>
      )}
    </dd>
  );
}

function Comments({ id }: { id: string }) {
  const { client, user, onError } = useApp();
  const comments = useQuery(client, "issue.Comments", id);
  const add = useMutation(client, "issue.Comment", {
    optimistic: (update, key, comment) =>
      update("issue.Comments", key, (earlier) => [...earlier, { ...comment, author: user }]),
  });
  function submit(event: SyntheticEvent<HTMLFormElement>) {
    const text = String(takeFields(event).get("text"));
    add.mutate(id, { id: crypto.randomUUID(), text }).catch(onError);
  }
  return (
    <section className="comments" aria-label="Comments">
      <div role="log">
        <ol>
          {comments.data?.map(({ id, author, text }) => (
            <li key={id}>
              <Avatar user={author} />
              <div>
                <b>{author}</b>
                <p>{text}</p>
              </div>
            </li>
          ))}
        </ol>
      </div>
      <Stale {...comments} />
      <form className="bar" aria-busy={add.pending} onSubmit={submit}>
        <input
          name="text"
          aria-label="Comment"
          placeholder="Write a comment"
          maxLength={300}
          autoComplete="off"
          required
        />
        <button type="submit" className="primary">
          Send
        </button>
      </form>
    </section>
  );
}
