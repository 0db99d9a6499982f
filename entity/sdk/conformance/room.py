"""The app of cases/users.json in Python.

In its requests, a user's name stands for their connection.
"""

from meshnode import Entity, serve


def send(ctx, operation, events):
    def resolve(field, user):
        return (
            user
            if field == "user"
            else next((entry.connection for entry in ctx.presence() if entry.user == user), None)
        )

    for event, audience in events:
        operation(
            event,
            **{
                f"{side}_{field}": resolve(field, user)
                for side in audience
                for field, user in audience[side].items()
            },
        )


room = Entity("room", state={"admitted": {}, "seen": []})
room.method("Caller")(
    lambda ctx: [ctx.caller.name, ctx.caller.role, ctx.caller.verified, ctx.caller.claims["orgs"]]
)
room.method("Admit")(lambda ctx, admitted: ctx.state.update(admitted=admitted))
room.method("Publish")(lambda ctx, events: send(ctx, ctx.publish, events))
room.method("Emit")(lambda ctx, events: send(ctx, ctx.emit, events))
room.method("Whisper", participants={"to": "room"})(
    lambda ctx, request, to: to.Publish([[1, {"to": {"user": "alice"}}]])
)
room.query("Authorize")(lambda ctx: ctx.state["admitted"].get(ctx.caller.claims["sub"], True))
room.query("Here")(lambda ctx: {entry.user: entry.value for entry in ctx.presence()})
room.query("Seen")(lambda ctx: ctx.state["seen"])


@room.method("PresenceChanged")
async def presence_changed(ctx):
    ctx.state["seen"] = sorted(entry.user for entry in await ctx.presence())


serve(room)
