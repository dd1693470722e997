"""A web server of an earlier release must serve no event by a rule that it does not know."""

from contextlib import suppress
from pathlib import Path

import pytest
from processes.replica import replica, wait_until
from processes.web_server import plain_browser, web_server
from stores import unpack_code
from websockets.exceptions import ConnectionClosed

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
    """That release knows nothing about audiences."""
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


EXAMS = """
from leftfold import Actor, App, Guest, command, event

@event({for_users})
class Graded:
    text: str

@event({for_teachers})
class Noted:
    text: str

class Course(Actor[str]):
    @command
    def grade(self) -> None:
        self.context.emit(Graded("for users"))

class Exam(Actor[str]):
    teachers: list[str] = ["ann", "bob"]

    @command
    def note_and_remove(self, teacher: str) -> None:
        self.context.emit(Noted("for teachers"))
        self.teachers.remove(teacher)
        self.context.emit(Noted("goodbye"), to=["ann", "bob"])

app = App(actors=[Course, Exam], web={listed})

def who(token):
    return token or Guest()
"""


def subscribe(page, token, app, actor, event):
    """Ask for the past events of a class, and return the type of the response."""
    page.hello(token)
    ids = {"actor": app.actor_type(actor).id, "message": app.id_of(event)}
    page.send_json(type="subscribe", number=1, last=9, **ids)
    return page.text()["type"]


def response_to_guest(server, app, actor, event):
    """None if the server closes the connection, as it does once it has loaded the cluster's guards."""
    with suppress(ConnectionClosed), plain_browser(server) as guest:
        return subscribe(guest, "", app, actor, event)


def read_until(page, text):
    received = b""
    while text not in received:
        received += page.bytes()
    return received


@pytest.mark.sampled
def test_an_old_web_server_with_its_own_list_keeps_to_the_guards_of_events(tmp_path, monkeypatch):
    """Release 1a4afdb knows only the guards of classes."""
    unpack_code("1a4afdb", tmp_path / "release")
    guards = {"for_users": 'allow="users"', "for_teachers": "allow=lambda exam: exam.teachers"}
    (tmp_path / "guarded_exams.py").write_text(EXAMS.format(listed="[]", **guards))
    own = EXAMS.format(listed="[Graded, Noted]", for_users="", for_teachers="")
    (tmp_path / "listed_exams.py").write_text(own)
    monkeypatch.syspath_prepend(tmp_path)
    from guarded_exams import Course, Exam, Graded, Noted, app

    with (
        replica(tmp_path / "data", "guarded_exams:app", app_directory=str(tmp_path)) as running,
        BlockingClient("127.0.0.1", running.port) as client,
    ):
        client.at(Course, "algebra").grade()
        client.at(Exam, "algebra").note_and_remove("bob")
        monkeypatch.setenv("PYTHONPATH", str(tmp_path / "release"))
        arguments = tmp_path, f"127.0.0.1:{running.port}", "--caller", "listed_exams:who"
        with web_server(*arguments, app="listed_exams:app", cwd=tmp_path) as server:
            assert str(tmp_path / "release") in Path(f"/proc/{server.process.pid}/maps").read_text()
            response = wait_until(
                lambda: response_to_guest(server, app, Course, Graded), "a response"
            )
            assert response == "failed"
            with plain_browser(server) as user:
                subscribe(user, "eve", app, Course, Graded)
                read_until(user, b"for users")
            with plain_browser(server) as teacher, plain_browser(server) as removed:
                subscribe(teacher, "ann", app, Exam, Noted)
                subscribe(removed, "bob", app, Exam, Noted)
                assert b"for teachers" in read_until(teacher, b"goodbye")
                assert b"for teachers" not in read_until(removed, b"goodbye")
