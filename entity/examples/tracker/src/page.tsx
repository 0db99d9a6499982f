import { Client } from "meshnode";
import { useConnection } from "meshnode/react";
import { useState } from "react";
import { createRoot } from "react-dom/client";
import type { Tracker } from "./app.js";
import { type Config, devAuth, oidcAuth, type Session, signOut } from "./auth.js";
import { Details } from "./details.js";
import { MyIssues, Team } from "./lists.js";
import { AppContext, Avatar } from "./shared.js";

const teams = ["web", "mobile", "platform"]; // as in policy.yaml
const config: Config = await (await fetch("config.json")).json();
const auth = config.oidc ? await oidcAuth(config.oidc) : devAuth(config.addresses);
const { session } = auth;

createRoot(document.getElementById("root")!).render(
  session ? (
    <Workspace
      session={session}
      client={
        new Client<Tracker>({ addresses: config.addresses, token: session.token, retryFor: 60_000 })
      }
    />
  ) : (
    <SignIn />
  ),
);

function SignIn() {
  const [error, setError] = useState(auth.error);
  return (
    <form
      className="sign-in"
      action={(form) =>
        auth.signIn(String(form.get("name")).trim()).catch((error) => setError(error.message))
      }
    >
      <h1>Tracker</h1>
      <p>Your team's issues, always current.</p>
      {!config.oidc && (
        <input
          name="name"
          aria-label="Your name"
          placeholder="Your name"
          pattern="[^\/*]+"
          maxLength={40}
          required
          // biome-ignore lint/a11y/noAutofocus: it is the page's only field
          autoFocus
        />
      )}
      <button type="submit" className="primary">
        Sign in
      </button>
      {error && <p role="alert">{error}</p>}
    </form>
  );
}

function Workspace({ client, session }: { client: Client<Tracker>; session: Session }) {
  const [user, setUser] = useState(session.user);
  const [team, setTeam] = useState<string | null>("web");
  const [selected, select] = useState<string | null>(null);
  const [error, setError] = useState<Error>();
  const connection = useConnection(client);

  async function switchUser() {
    const next = await session.switchUser();
    await client.refreshToken(); // all hooks drop the previous user's data
    setUser(next);
  }

  function show(team: string | null) {
    setTeam(team);
    select(null);
  }

  return (
    <AppContext value={{ client, user, selected, select, onError: setError }}>
      <header>
        <h1>Tracker</h1>
        <output className={`tag ${connection}`}>{connection}</output>
        <button type="button" aria-label="Switch user" onClick={() => switchUser().catch(setError)}>
          <Avatar user={user} /> <span className="wide">Switch user</span>
        </button>
        <button type="button" onClick={signOut}>
          Sign out
        </button>
      </header>
      <div className="columns">
        <nav>
          {[null, ...teams].map((key) => (
            <button type="button" key={key} aria-current={key === team} onClick={() => show(key)}>
              {key ?? "My issues"}
            </button>
          ))}
        </nav>
        <main>{team ? <Team key={team} team={team} /> : <MyIssues />}</main>
        {selected && <Details key={selected} id={selected} />}
      </div>
      {error && (
        <p className="toast" role="alert">
          {error.message}
          <button type="button" aria-label="Dismiss" onClick={() => setError(undefined)}>
            ×
          </button>
        </p>
      )}
    </AppContext>
  );
}
