"""A login ends with any refusal or failure of its check, and no output holds a credential."""

import asyncio
import base64
import time
from itertools import count
from pathlib import Path

import pytest

from leftfold.actors.protocol.guest_sessions import PAGE_MARK
from leftfold.runtime.replica.token_file import unnamed
from leftfold.runtime.web import script
from leftfold.runtime.web.access import principal
from leftfold.runtime.web.access.logins import (
    EXPIRED,
    LoginFailed,
    LoginRequest,
    Logins,
    LoginWatch,
)
from leftfold.runtime.web.access.principal import Principal, digest
from leftfold.runtime.web.access.refusal_log import LINES_MAX
from leftfold.runtime.web.config import WebConfig

REQUEST = LoginRequest({"session": "SECRET"}, {"Cookie": "session=SECRET"}, "192.0.2.7")
ENCODED = base64.b64encode(b"SECRET").decode()


def test_a_refusal_ends_a_login_although_new_tokens_keep_arriving():
    async def run():
        async def who(_token):
            watch.renew(str(next(tokens)))
            await asyncio.sleep(0)

        tokens, ended = count(), asyncio.get_running_loop().create_future()
        logins = Logins(WebConfig(app="", caller_of=who), lambda line: None)
        watch = LoginWatch(logins, "", REQUEST, Principal("ann"), ended.set_result)
        watch.renew("first")
        return await asyncio.wait_for(ended, 30)

    assert asyncio.run(run()) == EXPIRED


def test_a_login_that_expires_during_a_stall_is_not_reported_as_refused():
    async def run():
        async def who(_token):
            return "ann", login.expires_s

        ended = asyncio.Queue()
        login = Principal("ann", expires_s=time.time() + 0.02)
        logins = Logins(WebConfig(app="", caller_of=who, recheck_s=0.01), lines.append)
        LoginWatch(logins, "", REQUEST, login, ended.put_nowait).start()
        time.sleep(0.03)  # noqa: ASYNC251 (the recheck and the expiry fall due together)
        return await ended.get(), ended.qsize()

    lines = []
    assert (asyncio.run(run()), lines) == ((EXPIRED, 0), [])


@pytest.mark.parametrize("kind", [KeyError, OSError, SystemExit, asyncio.CancelledError])
def test_a_failure_is_reported_by_its_class_and_place_alone(kind):
    async def who(token):
        raise kind(token, ENCODED)

    lines = []
    logins = Logins(WebConfig(app="", caller_of=who), lines.append)
    with pytest.raises(LoginFailed) as raised:
        asyncio.run(logins.check("SECRET", REQUEST))

    (line,) = lines
    assert f"{kind.__name__} at test_login_checks.py:" in line
    assert "SECRET" not in line + repr(REQUEST) and ENCODED not in line
    assert raised.value.__context__ is None


def test_refused_logins_are_printed_at_a_limited_rate():
    async def run():
        for _ in range(100):
            assert await logins.check("SECRET", REQUEST) is None

    lines = []
    logins = Logins(WebConfig(app="", file_tokens=unnamed(["other"])), lines.append)
    asyncio.run(run())

    line = "Refused a login from 192.0.2.7: it has none of the shared tokens."
    assert lines == [line] * LINES_MAX


def test_no_address_of_a_user_passes_for_a_session_of_the_script(monkeypatch):
    session = bytes(range(16))
    usual = digest(session + b"ann")
    assert Principal("ann").address_of(session) == usual

    monkeypatch.setattr(principal, "PAGE_MARK", usual[:4])
    assert not Principal("ann").address_of(session).startswith(usual[:4])


def test_the_script_has_the_same_mark():
    source = Path(script.__file__).with_name("leftfold-session.js").read_text()

    assert f'const PAGE_MARK = "{PAGE_MARK.hex()}";' in source
