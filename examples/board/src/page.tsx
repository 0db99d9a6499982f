import { Client } from "meshnode";
import { usePresence } from "meshnode/react";
import { useCallback, useState } from "react";
import { createRoot } from "react-dom/client";
import type { Board } from "./app.js";
import { type Config, devAuth, oidcAuth, signOut } from "./auth.js";
import { Canvas } from "./canvas.js";
import { Chat } from "./chat.js";
import type { BoardProps } from "./shared.js";

const config: Config = await (await fetch("config.json")).json();
const auth = config.oidc ? await oidcAuth(config.oidc) : devAuth(config.addresses);
const { session } = auth;

createRoot(document.getElementById("root")!).render(
  session ? (
    <Boards
      session={session}
      client={
        new Client<Board>({ addresses: config.addresses, token: session.token, retryFor: 60_000 })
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
      <h1>Board</h1>
      <p>Notes, chat and cursors, shared live.</p>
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

function Boards({ client, session }: Pick<BoardProps, "client" | "session">) {
  const [board, setBoard] = useState("lobby");
  const [error, setError] = useState("");
  const onError = useCallback((error: Error) => setError(error.message), []);
  const props = { client, session, board, onError };
  return (
    <>
      <header>
        <h1>Board</h1>
        <nav>
          {["lobby", "ideas", "design", "roadmap", "retro", `private/${session.user}`].map(
            (key) => (
              <button
                type="button"
                key={key}
                aria-current={key === board}
                onClick={() => setBoard(key)}
              >
                {key.split("/")[0]} <Visitors {...props} board={key} />
              </button>
            ),
          )}
        </nav>
        <b>{session.name}</b>
        <button type="button" onClick={signOut}>
          Sign out
        </button>
      </header>
      <main key={board}>
        <Canvas {...props} />
        <Chat {...props} />
      </main>
      {error && (
        <p className="toast" role="alert">
          {error}{" "}
          <button type="button" aria-label="Dismiss" onClick={() => setError("")}>
            ×
          </button>
        </p>
      )}
    </>
  );
}

function Visitors({ client, board }: BoardProps) {
  const [everyone] = usePresence(client, "board", board, null); // null observes without joining
  return everyone.length > 0 && <small>{everyone.length}</small>;
}
