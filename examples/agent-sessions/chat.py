"""Chat in a terminal. Prints the session's recent history, then answers each line that you type."""

import argparse
import contextlib
import sys

from meshnode import CallError, Client, JsonError

from model import Turn

DEV_NODES = [f"http://127.0.0.1:{port}" for port in (7180, 7181, 7182)]


def history(client: Client, session: str) -> list[Turn]:
    return list(client.call("session.History", session, returns=list[Turn]))


def print_answer(client: Client, session: str, turn: Turn) -> None:
    """Print a turn's tokens as they arrive, and complete them with its committed answer."""
    print("assistant: ", end="", flush=True)
    printed, answer = "", turn.answer
    # "0-0" replays the events that the owner still has. If a node fails, the subscription resumes at the next.
    with contextlib.closing(client.subscribe("session", session, after="0-0")) as notices:
        while answer is None:
            notice = next(notices)
            if notice.type != "event":  # "open" or "gap": the answer may be complete already
                answer = next((t.answer for t in history(client, session) if t.id == turn.id), "[expired]")
            elif notice.data["turn"] != turn.id:
                continue
            elif not notice.transient:
                answer = notice.data["answer"]
            elif notice.data["offset"] in (0, len(printed)):  # otherwise tokens are missing, so wait for the answer
                printed = show(printed, printed[: notice.data["offset"]] + notice.data["token"])
    show(printed, answer + "\n")


def show(printed: str, text: str) -> str:
    print(text[len(printed) :] if text.startswith(printed) else f" [restarted]\nassistant: {text}", end="", flush=True)
    return text


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("session", help="name of the session to start or resume")
    parser.add_argument("--idle", type=int, default=1800, metavar="SECONDS", help="delete the session this long after its last turn")
    parser.add_argument("--nodes", nargs="+", default=DEV_NODES, metavar="URL", help="HTTP addresses of the nodes")
    args = parser.parse_args()

    with Client(args.nodes) as client, contextlib.suppress(EOFError, KeyboardInterrupt):
        for turn in history(client, args.session):
            print(f"user: {turn.prompt}")
            print_answer(client, args.session, turn)
        while True:
            question = {"prompt": input("user: "), "idle_seconds": args.idle}
            print_answer(client, args.session, client.call("session.Ask", args.session, question, returns=Turn))
    print()


if __name__ == "__main__":
    try:
        main()
    except (CallError, JsonError) as failure:
        sys.exit(f"error: {failure}")
