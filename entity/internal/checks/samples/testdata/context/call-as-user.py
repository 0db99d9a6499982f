from typing import Any

app: Any
HttpResponse: Any


class Address:
    host: str


class Request:
    client: Address
    cookies: dict[str, str]
