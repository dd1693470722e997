"""HTTP's side of the gate: the credentials of a request, and the problem for a refusal."""

from http import HTTPStatus

from multidict import CIMultiDictProxy

from ....actors.protocol.slot_layout import Status
from ..access.client import Client
from ..access.gate import TOO_MANY_ACTORS, TOO_MANY_CONNECTIONS, Gate
from ..access.logins import LoginFailed, LoginRequest
from ..access.policy import Refusal
from ..wire.http_messages import Problem, Request, busy, too_many

REASONS = {
    TOO_MANY_ACTORS: "This caller has created too many actors.",
    TOO_MANY_CONNECTIONS: "This caller has too many connections.",
}
"""The refusals that HTTP words differently."""


def refused(refusal: Refusal) -> Problem:
    """The problem for a request that the gate does not let pass."""
    if refusal.status == HTTPStatus.TOO_MANY_REQUESTS:
        return too_many(REASONS.get(refusal, refusal.reason), refusal.retry_s)
    if refusal.status == Status.FORBIDDEN:
        return Problem(HTTPStatus.FORBIDDEN, "Forbidden", refusal.reason)
    return Problem(HTTPStatus.NOT_FOUND, "NoSuchMessage", refusal.reason)


def login_request(request: Request) -> LoginRequest:
    """What a caller function may see of a request."""
    return LoginRequest(request.cookies, CIMultiDictProxy(request.headers), request.remote)


async def log_in(gate: Gate, request: Request, *, is_charged: bool = True) -> Client:
    """Check the token, and charge the caller's rate. Raises Problem."""
    header = request.headers.get("Authorization", "")
    scheme, _, rest = header.partition(" ")
    token = rest.strip() if scheme.lower() == "bearer" else header
    try:
        client = await gate.log_in(token, login_request(request), request.remote, is_page=False)
    except LoginFailed as failed:
        raise busy(str(failed)) from None
    if client is None:
        raise unauthorized()
    if is_charged and (refusal := gate.take_request(client)):
        raise refused(refusal)
    return client


def unauthorized() -> Problem:
    """A Problem with status 401."""
    detail, headers = "Send Authorization: Bearer TOKEN.", {"WWW-Authenticate": "Bearer"}
    return Problem(HTTPStatus.UNAUTHORIZED, "Unauthorized", detail, headers)
