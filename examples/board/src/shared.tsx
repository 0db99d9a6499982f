import type { Client } from "meshnode";
import type { CSSProperties } from "react";
import type { Board } from "./app.js";
import type { Session } from "./auth.js";

export type BoardProps = {
  client: Client<Board>;
  board: string;
  session: Session;
  onError: (error: Error) => void;
};

/** Gives a user the same colour on every page. */
export function colorOf(user: string): CSSProperties {
  return {
    "--hue": [...user].reduce((hue, letter) => (hue * 31 + letter.charCodeAt(0) * 47) % 360, 0),
  } as CSSProperties;
}

export function Avatar({ user, name }: { user: string; name: string }) {
  return (
    <span className="avatar" style={colorOf(user)} role="img" title={name}>
      {[...name][0]}
    </span>
  );
}
