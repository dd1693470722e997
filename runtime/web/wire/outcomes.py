"""The outcome under which the metrics count an answer.

One table serves HTTP and pages, since a page gets statuses of both kinds, and their numbers differ.
"""

from http import HTTPStatus

from ....actors.protocol.slot_layout import Status
from ...metrics.server_metrics import Outcome

SUCCESSES = (Status.OK, *range(HTTPStatus.OK, HTTPStatus.BAD_REQUEST))
REJECTIONS = (
    Status.REJECTED,
    Status.FORBIDDEN,
    Status.BAD_REQUEST,
    Status.NO_SUCH_ACTOR,
    Status.UNKNOWN_MESSAGE,
    Status.ANSWER_FORGOTTEN,
    *range(HTTPStatus.BAD_REQUEST, HTTPStatus.INTERNAL_SERVER_ERROR),
)
REFUSALS = (
    Status.OUT_OF_ORDER,
    Status.WINDOW_EXCEEDED,
    Status.SESSION_EXPIRED,
    Status.TOO_MANY_SESSIONS,
    Status.TOO_MANY_ACTORS,
    HTTPStatus.TOO_MANY_REQUESTS,
    HTTPStatus.SERVICE_UNAVAILABLE,
    HTTPStatus.INSUFFICIENT_STORAGE,
)
OUTCOMES: dict[int, Outcome] = {
    **dict.fromkeys(SUCCESSES, "ok"),
    **dict.fromkeys(REJECTIONS, "rejected"),
    **dict.fromkeys(REFUSALS, "refused"),
}
"""The outcome of each status. Any other status is a failure."""
