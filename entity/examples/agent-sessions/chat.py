"""Chat in a terminal. Prints the session's recent history, then answers each line that you type."""

import argparse
import asyncio
import contextlib
import sys
from dataclasses import replace

from meshnode import AsyncClient, CallError, Client, JsonError
from model import Turn

DEV_NODES = [f"http://127.0.0.1:{port}" for port in (7180, 7181, 7182)]


async def follow(nodes: list[str], turn: Turn, live: bool) -> Turn:
    """Print a turn's answer, as it grows if live, until the session stores a newer version of the
    turn.
    """
    printed = ""

    async def stream() -> None:
        nonlocal printed
        async for notice in client.subscribe("turn", turn.id):
            if live and notice.type == "event":
                printed = show(printed, notice.data)

    # If a node fails, its subscriptions resume at the next.
    async with AsyncClient(nodes) as client:
        streaming = asyncio.create_task(stream())
        try:
            async for _ in client.subscribe("session", turn.session):
                history: list[Turn] = await client.call(
                    "session.History", turn.session, returns=list[Turn]
                )
                latest = next(
                    (t for t in history if t.id == turn.id), replace(turn, answer="[expired]")
                )
                if latest != turn:
                    break
        finally:
            live = False
            streaming.cancel()
    show(printed, latest.answer or "")
    return latest


def print_answer(client: Client, nodes: list[str], turn: Turn) -> None:
    print(f"assistant: {turn.answer or ''}", end="", flush=True)
    stopped = False
    while turn.answer is None:
        try:
            if turn.tools and not stopped:
                reply = input(f"May I {turn.tools[-1].name} {turn.tools[-1].argument}? [y/n] ")
                client.workflow("turn", turn.id).signal(f"approve-{len(turn.tools)}", reply == "y")
            turn = asyncio.run(follow(nodes, turn, live=not stopped))
        except KeyboardInterrupt:  # the stop button
            if stopped:
                raise
            client.call("session.Stop", turn.session)
            stopped = True
    print(flush=True)


def show(printed: str, text: str) -> str:
    print(
        text[len(printed) :] if text.startswith(printed) else f" [restarted]\nassistant: {text}",
        end="",
        flush=True,
    )
    return text


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("session", help="name of the session to start or resume")
    parser.add_argument(
        "--idle",
        type=int,
        default=1800,
        metavar="SECONDS",
        help="delete the session this long after its last turn",
    )
    parser.add_argument(
        "--nodes", nargs="+", default=DEV_NODES, metavar="URL", help="HTTP addresses of the nodes"
    )
    args = parser.parse_args()

    with Client(args.nodes) as client, contextlib.suppress(EOFError, KeyboardInterrupt):
        for turn in client.call("session.History", args.session, returns=list[Turn]):
            print(f"user: {turn.prompt}")
            print_answer(client, args.nodes, turn)
        while True:
            question = {"prompt": input("user: "), "idle_seconds": args.idle}
            print_answer(
                client, args.nodes, client.call("session.Ask", args.session, question, returns=Turn)
            )
    print()


if __name__ == "__main__":
    try:
        main()
    except (CallError, JsonError) as failure:
        sys.exit(f"error: {failure}")
