"""Runs the `Webhook` effect (actors/webhook.py) with httpx, which aiohttp speeds up (fast_http.py).

Each attempt has the effect's key in `Idempotency-Key`. With a secret it is signed as Standard Webhooks
specifies, so that the receiver can check it with one of their libraries. Secrets are the worker's,
and never get into the log. Redirects are not followed, and private addresses are refused
(destinations.py). Once a status has arrived, it alone decides whether there is another attempt,
whatever follows it (transcripts.py).
"""

from __future__ import annotations

import asyncio
import base64
import hmac
import time
from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC
from email.utils import parsedate_to_datetime
from functools import lru_cache
from http import HTTPStatus
from importlib.metadata import PackageNotFoundError, version

import httpx
from attrs import frozen

from ...actors.effect import RECEIVER_SCOPE, PermanentError, RetryAfter, options_of
from ...actors.webhook import Response, Webhook
from ..errors import OperatorError
from ..protocol.release import VERSION
from .destinations import Destinations
from .transcripts import Transcript, current_transcript
from .webhook_secrets import Secrets

USER_AGENT = f"leftfold/{VERSION}"
HEADERS = {"Accept-Encoding": "identity", "User-Agent": USER_AGENT}
JSON_HEADERS = {"Content-Type": "application/json"} | HEADERS
BODY_BYTES_MAX = 32 << 10
TRY_AGAIN = frozenset((408, 425, 429))
BODY_END_S = options_of(Webhook).lease_s - 5
"""How long after its start an attempt stops reading and takes the response as it is, to report it
within the lease."""
AIOHTTP_MIN = (3, 14)
PAUSE_MIN_S = 1.0
"""A 429 pauses its receiver for at least this long."""


def new_client(allowed: Iterable[str] = ()) -> httpx.AsyncClient:
    """An HTTP client for public addresses, and for these hosts and networks. It has no limits: the
    lease bounds the time, and the worker the connections."""
    if not hasattr(httpx, "AsyncClient"):
        raise OperatorError(
            f"Webhooks need an async client, which httpx {httpx.__version__} lacks: install "
            "'httpx<1', or leftfold with its extra [webhooks]."
        )
    if has_aiohttp():
        from .fast_http import FastClient as Client
    else:
        from .plain_http import PlainClient as Client
    limits, hooks = httpx.Limits(max_connections=None), {"response": [_drop_location]}
    try:
        return Client(Destinations(allowed), timeout=None, limits=limits, event_hooks=hooks)
    except ImportError:
        raise OperatorError(
            "The environment names a SOCKS proxy for webhooks: install 'httpx[socks]'."
        ) from None
    except ValueError, httpx.InvalidURL:  # The error's text may quote the proxy's credentials.
        raise OperatorError(
            "HTTPS_PROXY, HTTP_PROXY, ALL_PROXY or NO_PROXY is invalid. A proxy for webhooks needs "
            "a URL whose scheme is http, https, socks5 or socks5h."
        ) from None


def has_aiohttp() -> bool:
    """Return whether aiohttp is installed, and new enough."""
    try:
        major, minor, *_ = version("aiohttp").split(".")
    except PackageNotFoundError:
        return False
    return (int(major), int(minor)) >= AIOHTTP_MIN


async def _drop_location(response: httpx.Response) -> None:
    """Remove the `Location` header of a redirect. httpx raises for an invalid one, even if it
    follows no redirect."""
    if response.is_redirect:
        response.headers.pop("Location", None)


@frozen
class WebhookSender:
    """Sends all webhooks of one worker, over connections that it keeps."""

    client: httpx.AsyncClient
    secrets: Secrets

    async def send(self, effect: Webhook, key: str) -> Response:
        """Make one attempt. Raise if another is needed, or raise PermanentError if none can
        succeed."""
        body_end_s = asyncio.get_running_loop().time() + BODY_END_S
        try:
            response = await self._exchange(self._request(effect, key), body_end_s)
        except httpx.InvalidURL, httpx.UnsupportedProtocol, UnicodeError:
            raise PermanentError("the URL or a header is invalid") from None
        except httpx.LocalProtocolError:  # The error's text may quote an Authorization header.
            raise PermanentError("the method or a header is invalid") from None
        try:
            self.client.cookies.clear()
            if response.is_server_error or response.status_code in TRY_AGAIN:
                raise _error_in(response)
            return Response(response.status_code, await _body_of(response, body_end_s))
        finally:
            await response.aclose()

    async def _exchange(self, request: httpx.Request, end_s: float) -> httpx.Response:
        """Send a request, and return the response as soon as its head is complete. If only the
        status has arrived by `end_s`, return a response with that status."""
        # The transcript collects the response's raw bytes. The timeout has no deadline, until
        # `end_if_answered` gives it one. Without a status, the wait goes on until the lease ends.
        transcript, wait = Transcript(), asyncio.timeout(None)

        def end_if_answered() -> None:
            if transcript.has_status:
                wait.reschedule(0)

        timer = asyncio.get_running_loop().call_at(end_s, end_if_answered)
        token = current_transcript.set(transcript)
        try:
            async with wait:
                return await self.client.send(request, stream=True)
        except httpx.TransportError, OSError:  # That includes TimeoutError.
            if not transcript.has_status:
                raise
            return transcript.response(request)
        finally:
            current_transcript.reset(token)
            timer.cancel()

    def _request(self, effect: Webhook, key: str) -> httpx.Request:
        url, body = _parse_url(effect.url), effect.body.encode()
        headers = httpx.Headers(JSON_HEADERS if body else HEADERS)
        if effect.headers:
            headers.update(effect.headers)
            if headers.get("Content-Length", str(len(body))) != str(len(body)):
                raise httpx.LocalProtocolError("")
        now = str(int(time.time()))
        headers["Idempotency-Key"] = key
        if keys := self.secrets.keys_for(url):
            signed = f"{key}.{now}.".encode() + body
            signatures = (base64.b64encode(hmac.digest(item, signed, "sha256")) for item in keys)
            headers["webhook-id"], headers["webhook-timestamp"] = key, now
            headers["webhook-signature"] = " ".join(f"v1,{item.decode()}" for item in signatures)
        # Built here and not by the client, which would add the cookies of earlier responses.
        return httpx.Request(effect.method, url, content=body, headers=headers)


@lru_cache(maxsize=256)
def _parse_url(text: str) -> httpx.URL:
    url = httpx.URL(text)
    if url.scheme not in ("http", "https") or not url.host or (url.port or 0) > 65_535:
        raise httpx.InvalidURL("")
    return url


async def _body_of(response: httpx.Response, end_s: float) -> bytes:
    """Read as much of the body as arrives until `end_s`, by the event loop's clock."""
    content = b""
    with suppress(httpx.TransportError, OSError):  # That includes TimeoutError.
        async with asyncio.timeout_at(end_s):
            async for part in response.aiter_raw():
                content += part
                if len(content) >= BODY_BYTES_MAX:
                    break
    return content[:BODY_BYTES_MAX]


def _error_in(response: httpx.Response) -> Exception:
    """Return the exception to raise for a response that calls for another attempt."""
    reason = f"{response.url.host} answered {response.status_code}"
    seconds = _retry_after_s(response.headers.get("Retry-After", ""))
    if response.status_code != HTTPStatus.TOO_MANY_REQUESTS:
        return RetryAfter(seconds, reason) if seconds > 0 else ConnectionError(reason)
    error = RetryAfter(max(seconds, PAUSE_MIN_S), reason)
    error.pause = RECEIVER_SCOPE
    return error


def _retry_after_s(header: str) -> float:
    """Parse a Retry-After header. The header is a number of seconds or a date; anything else counts
    as 0."""
    if header.isdecimal():
        return float(header)
    with suppress(ValueError, OverflowError):
        date = parsedate_to_datetime(header)
        return date.replace(tzinfo=date.tzinfo or UTC).timestamp() - time.time()
    return 0
