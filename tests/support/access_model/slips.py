"""Values that a program leaves out or gets wrong: receivers, a caller, a password or a key.

Each function also tries the right value, which must get through.
"""

import json
from http import HTTPStatus
from math import inf

from leftfold import ActorFailed

from .judge import require
from .model import PASSWORD_LENGTH_MIN, is_named, may_post
from .stage import NO_ACTOR, ROOMS, USERS
from .wire import HOST, PORT, HttpConnection

SHORT_PASSWORD = "hunter2"
REGISTER = f"{NO_ACTOR.cls}/register"


def look_up_receivers(stage):
    room = stage.rng.choice(ROOMS)
    stage.manage(room, "manage")
    for to in None, []:
        command = getattr(stage.cluster.build, room.cls).whisper(to)
        has_run = _succeeds(stage, "ask", room.key, command, failure=ActorFailed)
        require(has_run == is_named(to), "a command's receivers got the wrong verdict", to)
    stage.judge.seen["no receivers"] += 1


def look_up_caller(stage):
    query = stage.cluster.build.Desk.names()
    for caller in None, "":
        has_run = _succeeds(stage, "query", 0, query, failure=TypeError, caller=caller)
        require(has_run == is_named(caller), "a call's caller got the wrong verdict", caller)
    stage.judge.seen["no caller"] += 1


def _succeeds(stage, verb, *arguments, failure, **options):
    """Make one call, with a client that has a caller of its own."""
    cluster = stage.cluster
    client = cluster.open_client(caller=stage.rng.choice(USERS))

    async def call():
        await getattr(client, verb)(*arguments, **options)

    try:
        cluster.complete(call())
    except failure:
        return False
    finally:
        cluster.complete(client.aclose())
    return True


def mistype_password(stage):
    for password in SHORT_PASSWORD, "x" * PASSWORD_LENGTH_MIN:
        status = post(stage, REGISTER, {"password": password}, {})
        is_valid = len(password) >= PASSWORD_LENGTH_MIN
        require((status == HTTPStatus.OK) == is_valid, f"a password got {status}", len(password))
    require(SHORT_PASSWORD not in stage.site.output.getvalue(), "the output holds", SHORT_PASSWORD)
    stage.judge.seen["invalid password"] += 1


def post_from_a_browser(stage):
    for has_key in False, True:
        headers = {"Origin": f"http://{HOST}:{PORT}"}
        if has_key:
            headers["Idempotency-Key"] = stage.new_session().hex()
        status = post(stage, REGISTER, {"password": "x" * PASSWORD_LENGTH_MIN}, headers)
        is_allowed = may_post(is_from_browser=True, has_key=has_key)
        require((status == HTTPStatus.OK) == is_allowed, f"a browser got {status}", headers)
    stage.judge.seen["browser without a key"] += 1


def log_in_anew(stage):
    """A user whose login does not expire, and the headers of that user's requests."""
    logins = stage.logins
    visitor = logins.visitor(stage.rng.choice(USERS))
    visitor.login = logins.log_in(visitor.login.caller)
    visitor.login.expires_s = inf
    credentials = {"Authorization": f"Bearer {logins.token(visitor.login)}"}
    return visitor, logins.headers(visitor) | credentials


def post(stage, path, fields, headers):
    """The status of a command from a user who has just logged in."""
    stage.settle()
    (visitor, own_headers), statuses = log_in_anew(stage), []
    connection = HttpConnection(stage.site, visitor.peer)

    def receive(status, part):
        if part is None:
            statuses.append(status)

    connection.send(f"/ask/{path}", own_headers | headers, json.dumps(fields), receive)
    stage.cluster.run_until(lambda: statuses)
    connection.close()
    return statuses[0]
