import { usePresence, useQuery } from "meshnode/react";
import { type CSSProperties, type PointerEvent, useEffect, useState } from "react";
import type { Note } from "./app.js";
import { Avatar, type BoardProps, colorOf } from "./shared.js";

/** In fractions of the canvas, so that a board fits every screen. */
type Point = { x: number; y: number };
/** A presence value. Other pages can send anything; the node vouches only for an entry's `user`. */
type Visitor = { name?: unknown; x?: unknown; y?: unknown };

const clamp = (n: unknown) => (typeof n === "number" ? Math.min(Math.max(n, 0), 1) : 0);
const place = ({ x, y }: Visitor) => ({ "--x": clamp(x), "--y": clamp(y) }) as CSSProperties;

export function Canvas(props: BoardProps) {
  const {
    client,
    board,
    session: { name },
    onError,
  } = props;
  const { data: notes, error } = useQuery(client, "board.Notes", board);
  const [everyone, setMine] = usePresence<Visitor>(client, "board", board, { name });
  const people = everyone.map((entry) => ({
    ...entry,
    name: typeof entry.value.name === "string" ? entry.value.name : entry.user,
  }));

  function point(event: PointerEvent) {
    const box = event.currentTarget.getBoundingClientRect();
    setMine({
      name,
      x: (event.clientX - box.left) / box.width,
      y: (event.clientY - box.top) / box.height,
    });
  }

  return (
    <section className="board" aria-label="Notes">
      <div className="tools">
        <button
          type="button"
          className="primary"
          onClick={() =>
            client
              .call("board.Add", board, { text: "", x: Math.random(), y: Math.random() })
              .catch(onError)
          }
        >
          Add note
        </button>
        <div className="people">
          {people.map(({ connection, user, name }) => (
            <Avatar key={connection} user={user} name={name} />
          ))}
        </div>
      </div>
      <div className="canvas" onPointerMove={point} onPointerLeave={() => setMine({ name })}>
        {!notes?.length && (
          <p className="empty">
            {error ? "Cannot load this board." : notes ? "No notes yet." : "Connecting…"}
          </p>
        )}
        {notes?.map((note) => (
          <Sticky key={note.id} note={note} {...props} />
        ))}
        {people.map(
          ({ connection, user, name, value }) =>
            connection !== client.connection &&
            value.x !== undefined && (
              <div
                key={connection}
                className="cursor"
                style={{ ...place(value), ...colorOf(user) }}
              >
                <span>{name}</span>
              </div>
            ),
        )}
      </div>
    </section>
  );
}

function Sticky({ client, board, session, onError, note }: BoardProps & { note: Note }) {
  // Local changes show until the stored note changes, or their call fails.
  const [text, setText] = useState<string>();
  const [position, setPosition] = useState<Point>();
  const [grip, setGrip] = useState<Point & { clientX: number; clientY: number }>();
  // biome-ignore lint/correctness/useExhaustiveDependencies: a new text replaces the draft
  useEffect(() => setText(undefined), [note.text]);
  // biome-ignore lint/correctness/useExhaustiveDependencies: so does a new position
  useEffect(() => setPosition(undefined), [note.x, note.y]);
  const { x, y } = position ?? note;

  function save(change: Point | { text: string }) {
    client.call("board.Edit", board, { id: note.id, ...change }).catch((error) => {
      setText(undefined);
      setPosition(undefined);
      onError(error);
    });
  }

  function grab({ currentTarget, pointerId, clientX, clientY }: PointerEvent) {
    currentTarget.setPointerCapture(pointerId);
    setGrip({ x, y, clientX, clientY });
  }

  function drag({ currentTarget, clientX, clientY }: PointerEvent) {
    if (!grip) return;
    const [sticky, canvas] = [currentTarget.closest(".note")!, currentTarget.closest(".canvas")!];
    setPosition({
      x: clamp(grip.x + (clientX - grip.clientX) / (canvas.clientWidth - sticky.clientWidth)),
      y: clamp(grip.y + (clientY - grip.clientY) / (canvas.clientHeight - sticky.clientHeight)),
    });
  }

  function drop() {
    setGrip(undefined);
    if (position) save(position);
  }

  return (
    <article
      className={grip ? "note dragged" : "note"}
      style={{ ...place({ x, y }), ...colorOf(note.user) }}
    >
      <h3 onPointerDown={grab} onPointerMove={drag} onLostPointerCapture={drop}>
        {note.name}
      </h3>
      <textarea
        aria-label="Note"
        placeholder="Write something…"
        maxLength={140}
        value={text ?? note.text}
        onChange={(event) => setText(event.target.value)}
        onBlur={() => text !== undefined && save({ text })}
      />
      {note.user === session.user && (
        <button
          type="button"
          aria-label="Remove"
          onClick={() => client.call("board.Remove", board, note.id).catch(onError)}
        >
          ×
        </button>
      )}
    </article>
  );
}
