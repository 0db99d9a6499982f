import { memo, useEffect, useState } from "react";
import type { BoardEvent, Message } from "./app.js";
import { Avatar, type BoardProps } from "./shared.js";

const clock = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });

/**
 * Returns each message once and in order. Unlike useQuery, it reads only those that it has missed.
 */
function useMessages({ client, board, onError }: BoardProps): Message[] {
  const [messages, setMessages] = useState<Message[]>([]);
  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    let next = 0;
    function append(message?: Message) {
      if (!message || message.index < next) return; // the history may include the following events
      next = message.index + 1;
      setMessages((messages) => [...messages, message]);
    }
    async function follow() {
      for await (const notice of client.subscribe<BoardEvent>("board", board, { signal })) {
        if (notice.type === "event") {
          append(notice.data.message);
        } else {
          // "open" or "gap".
          (await client.call("board.History", board, next, { signal })).forEach(append);
        }
      }
    }
    setMessages([]);
    follow().catch((error) => signal.aborted || onError(error));
    return () => controller.abort();
  }, [client, board, onError]);
  return messages;
}

const Line = memo(({ user, name, at, text }: Message) => (
  <li>
    <Avatar user={user} name={name} />
    <div>
      <b>{name}</b> <time>{clock.format(at)}</time>
      <p>{text}</p>
    </div>
  </li>
));

export function Chat(props: BoardProps) {
  const messages = useMessages(props);
  function say(form: HTMLFormElement) {
    const text = String(new FormData(form).get("text")).trim();
    form.reset();
    if (text) props.client.call("board.Say", props.board, text).catch(props.onError);
  }
  return (
    <section className="chat" aria-label="Chat">
      <h2>Chat</h2>
      <div role="log">
        <ol>
          {messages.map((message) => (
            <Line key={message.index} {...message} />
          ))}
        </ol>
      </div>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          say(event.currentTarget);
        }}
      >
        <input
          name="text"
          aria-label="Message"
          placeholder="Write a message"
          maxLength={500}
          autoComplete="off"
        />
        <button type="submit" className="primary">
          Send
        </button>
      </form>
    </section>
  );
}
