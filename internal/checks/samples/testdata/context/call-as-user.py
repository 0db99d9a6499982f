from typing import Any

app: Any
HttpResponse: Any


class Request:
    cookies: dict[str, str]
