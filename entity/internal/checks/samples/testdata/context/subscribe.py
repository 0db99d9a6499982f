from meshnode import Client, Context

client: Client
ctx: Context[object]


def reload() -> None: ...
