"""What the web server admits and passes on: tokens, numbers, and events from before a guard."""

import asyncio
from enum import Flag

import pytest

from leftfold import Actor, App, command, event
from leftfold.actors.schema.extreme_numbers import extreme_number
from leftfold.runtime.protocol.client_frames import BEFORE_ALL, EventFrame
from leftfold.runtime.replica.token_file import Token, read_token_file, unnamed
from leftfold.runtime.web.access.logins import EXPIRED, LoginRequest, Logins, LoginWatch
from leftfold.runtime.web.access.policy import Policy
from leftfold.runtime.web.access.principal import Principal
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.events.event_feed import EventFeed
from leftfold.runtime.web.events.event_stream import Cursor
from leftfold.runtime.web.messages.exposure import Exposure


class Days(Flag):
    SATURDAY = 1
    SUNDAY = 2


@event(web=True, needs_key=False)
class Wrote:
    text: str


class Writer(Actor[str], allow="anyone"):
    @command(web=True)
    def write(self, text: str) -> None:
        self.context.emit(Wrote(text))


class Diary(Writer, allow="owner"):
    @command(web=True)
    def plan(self, days: Days, hours: float) -> None: ...


class Club(Writer, allow=lambda club: club.members):
    members: frozenset[str] = frozenset()


class Square(Writer, allow="anyone"): ...


app = App(actors=[Diary, Club, Square])


@pytest.mark.parametrize("days", [Days.SUNDAY, Days.SATURDAY | Days.SUNDAY])
def test_a_flag_holds_no_extreme_number(days):
    assert extreme_number(Diary.plan(days, 1.0)) is None
    assert "`hours` must be a finite number" in extreme_number(Diary.plan(days, float("nan")))


@pytest.mark.parametrize(
    ("token", "user", "expected"),
    [
        ("staging", "ann", Principal("ann")),
        ("board", "ann", Principal("ann", may_write=False)),
        ("staging", "", None),
        ("wrong", "ann", None),
        ("", "ann", None),
    ],
)
def test_a_shared_token_and_a_caller_function_both_apply(token, user, expected):
    config = WebConfig(
        app="",
        file_tokens=(*unnamed(["staging"]), Token("board", "board", "read")),
        caller_of=lambda token, request: request.cookies["user"],
    )
    request = LoginRequest({"user": user}, {})

    lines = []
    assert asyncio.run(Logins(config, lines.append).check(token, request)) == expected
    assert len(lines) == (expected is None)


def test_a_changed_token_file_reaches_new_requests_and_open_connections(tmp_path, monkeypatch):
    async def write(text):
        path.with_suffix(".new").write_text(text)
        path.with_suffix(".new").replace(path)
        return await warnings.get()

    async def run():
        following = asyncio.create_task(logins.follow_token_file())
        ended = asyncio.get_running_loop().create_future()
        LoginWatch(logins, "old", request, Principal(""), ended.set_result).start()

        assert "The previous tokens stay valid" in await write("# nothing")
        assert await logins.check("old", request) == Principal("") and not ended.done()
        assert "Reloaded the tokens" in await write("name=board role=read token=new")
        found = [await logins.check(token, request) for token in ("old", "new")]
        assert found == [None, Principal("", may_write=False)]
        assert await ended == EXPIRED
        following.cancel()

    monkeypatch.setattr("leftfold.runtime.web.access.logins.TOKEN_POLL_S", 0.001)
    path, request, warnings = tmp_path / "tokens", LoginRequest({}, {}), asyncio.Queue()
    path.write_text("old")
    tokens = {"file_tokens": read_token_file(path), "token_file": path}
    logins = Logins(WebConfig(app="", recheck_s=0.001, **tokens), warnings.put_nowait)
    asyncio.run(asyncio.wait_for(run(), 30))


@pytest.mark.parametrize(
    ("actor", "readers", "is_gap"),
    [("Diary", [b"ann"], False), ("Club", [], True), ("Square", [b"ann", b"bob", b""], False)],
)
def test_a_guard_covers_the_public_events_of_an_earlier_build(actor, readers, is_gap):
    exposure = Exposure(app)
    feed = EventFeed(
        Policy.of(exposure), WebConfig(app=""), lambda frame: None, pytest.fail, lambda: None
    )
    actor_type, id = exposure.events[actor, "Wrote"]
    stream = feed.streams[actor_type]
    feed.resume()
    stream.live = True

    feed.take(EventFrame(id, (5, 0, 1), actor_type, 0, b"ann", app.encode(Wrote("dear"))[1]))

    cursors = [Cursor.after(stream, (id, None), BEFORE_ALL, each) for each in (b"ann", b"bob", b"")]
    assert [cursor.skip_gap() for cursor in cursors] == [is_gap] * 3
    assert [cursor.caller for cursor in cursors if cursor.read(1024)[1]] == readers
