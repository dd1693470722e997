"""An effect that calls a URL: `context.start(Webhook(url, body))`.

Its result is the server's `Response`, or `GaveUp`. Every worker runs it, with an idempotency header
and a signature (runtime/worker/webhook.py). The message ids 65001 and 65002 belong to it in an
application that uses it.
"""

import attrs

from leftfold import Effect, effect, message


@message(id=65_002)
class Response:
    """The HTTP response to a webhook, with the first 32 KiB of its body."""

    status: int
    body: bytes = b""


@effect(id=65_001)
class Webhook(Effect[Response]):
    """An HTTP request. A worker retries it after a temporary failure."""

    url: str
    body: str = ""
    method: str = "POST"
    headers: dict[str, str] = attrs.field(factory=dict[str, str])
