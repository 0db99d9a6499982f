import type { Client } from "meshnode";
import { useMutation } from "meshnode/react";
import { type CSSProperties, createContext, type SyntheticEvent, useContext } from "react";
import type { Tracker } from "./app.js";

/** `user` is the subject of the client's token, and `selected` the key of the open issue. */
type App = {
  client: Client<Tracker>;
  user: string;
  selected: string | null;
  select: (key: string | null) => void;
  onError: (error: Error) => void;
};

export const AppContext = createContext<App | null>(null);
export const useApp = () => useContext(AppContext)!;

/** An edit shows at once in every list and panel, and rolls back if the server refuses it. */
export function useEdit() {
  return useMutation(useApp().client, "issue.Edit", {
    optimistic: (update, key, change) =>
      update("issue.Summary", key, (issue) => ({ ...issue, ...change })),
  });
}

/** Returns the fields of a submitted form, and clears it. */
export function takeFields(event: SyntheticEvent<HTMLFormElement>) {
  event.preventDefault();
  const fields = new FormData(event.currentTarget);
  event.currentTarget.reset();
  return fields;
}

export function Avatar({ user }: { user: string }) {
  const hue = [...user].reduce((hue, letter) => (hue * 31 + letter.charCodeAt(0) * 47) % 360, 0);
  return (
    <span className="avatar" style={{ "--hue": hue } as CSSProperties} role="img" title={user}>
      {[...user][0]}
    </span>
  );
}

/** Says why a hook's data is not current. */
export function Stale({ stale, error }: { stale: string | false; error?: Error }) {
  return stale && <p className="hint">{error ? `Not current: ${error.message}` : "Loading…"}</p>;
}
