from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from meshnode import Context, Entity, EntityError, Participant
from support import NodeTest

# region recipe
email = Entity("email", state="")  # the state is the owner
user = Entity("user", state="")  # the state is the address


@email.method("Claim")
def claim(ctx: Context[str], owner: str) -> None:
    if ctx.key != ctx.key.strip().lower():
        raise EntityError(400, "want a trimmed, lowercase address")
    if ctx.state:
        raise EntityError(409, "the address is taken")
    ctx.state = owner


@email.method("Release")
def release(ctx: Context[str]) -> None:
    ctx.delete()


@user.method("SetEmail", participants={"from?": email, "to?": email})
def set_email(ctx: Context[str], *, from_: Participant | None, to: Participant | None) -> None:
    address = to.key if to else ""
    if address == ctx.state:
        return
    if (from_.key if from_ else "") != ctx.state:
        raise EntityError(412, "the address has changed")
    if to:
        to.Claim(ctx.key)
    if from_:
        from_.Release()
    ctx.state = address


# endregion recipe


class UniqueTest(NodeTest):
    def race(self, attempt: Callable[[int], None]) -> int:
        """Make 18 concurrent attempts, of which exactly one must succeed."""
        with ThreadPoolExecutor(18) as pool:
            results = [pool.submit(attempt, i) for i in range(18)]
        winners = [i for i, result in enumerate(results) if not result.exception()]
        self.assertEqual(len(winners), 1)
        return winners[0]

    def test_an_email_address_stays_unique(self) -> None:
        def change(id: int, old: str, new: str) -> None:
            mesh.call("user.SetEmail", str(id), {"from": old, "to": new})

        mesh = self.start(user, email)
        owner = self.race(lambda i: change(i, "", "a@x"))
        second = str(self.race(lambda i: change(owner, "a@x", f"{i}@x"))) + "@x"
        self.race(lambda i: change(100 + i, "", "a@x"))
        self.fails(409, "taken", change, owner, second, "a@x")
        self.fails(400, "lowercase", change, owner, second, "A@x")
        self.fails(409, "taken", change, 200, "", second)
        change(owner, second, "")
        self.race(lambda i: change(200 + i, "", second))
