"""A web server of release 1acb925 knows nothing about audiences, so it must get no private
events."""

from pathlib import Path

import pytest
from processes.replica import replica
from processes.web_server import plain_browser, web_server
from stores import unpack_code

from leftfold import BlockingClient

SOURCE = """
from leftfold import App, Command, Context, actor, handler, message

@message(id=1)
class Said:
    text: str

@message(id=2)
class Say(Command[None]):
    text: str
    to: list[str] | None

@actor(id=1, key=str, emits=(Said,))
class Room:
    @handler
    def say(self, command: Say, context: Context) -> None:
        context.emit(Said(command.text), to=command.to)

app = App(actors=[Room], name="rumors", web=[Say, Said])

def who(token):
    return token
"""
APP = "old_rumors:app"


@pytest.mark.campaign
def test_an_old_web_server_gets_only_public_events(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    unpack_code("1acb925", tmp_path / "release")
    (tmp_path / "old_rumors.py").write_text(SOURCE)
    monkeypatch.syspath_prepend(tmp_path)
    from old_rumors import Say

    with (
        replica(tmp_path / "data", APP, app_directory=str(tmp_path)) as running,
        BlockingClient("127.0.0.1", running.port) as client,
    ):
        client.ask("hall", Say("old secret", ["ann"]))
        client.ask("hall", Say("old news", None))
        monkeypatch.setenv("PYTHONPATH", str(tmp_path / "release"))
        address, options = f"127.0.0.1:{running.port}", ("--caller", "old_rumors:who")
        with (
            web_server(tmp_path, address, *options, app=APP, cwd=tmp_path) as server,
            plain_browser(server) as page,
        ):
            assert "caller" not in page.hello("ann"), "only newer web servers name the caller"
            page.send_json(type="subscribe", number=1, actor=1, message=1, last=9)
            received = page.bytes()
            client.ask("hall", Say("new secret", ["ann"]))
            client.ask("hall", Say("new news", None))
            while b"new news" not in received:
                received += page.bytes()

    assert b"old news" in received
    assert b"secret" not in received
