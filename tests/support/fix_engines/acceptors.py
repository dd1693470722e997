"""Runs `leftfold fix` for tests."""

import contextlib
import json
import os
import secrets
from collections.abc import Iterator
from pathlib import Path

from paths import APPS
from processes.command import start
from processes.replica import DEADLINE_S, wait_until

DESK = "fix_desk:app"


class RunningAcceptor:
    """An acceptor that is ready."""

    def __init__(self, directory: Path, connect: str, *options, app=DESK, port=0, cwd=APPS, **env):
        self.log = directory / f"fix-{secrets.token_hex(4)}.log"
        arguments = ("fix", app, "--json", "--connect", connect, "--port", port, *options)
        with self.log.open("wb") as output, open(os.devnull) as nothing:
            self.process = start(arguments, (nothing, output, output), cwd, env)
        try:
            self.port: int = self.wait_for("ready")["address"][1]
        except BaseException:
            self.kill()
            raise

    def events(self, name: str) -> list[dict]:
        lines = self.log.read_text().split("\n")[:-1]
        records = (json.loads(line) for line in lines if line.startswith("{"))
        return [record for record in records if record["event"] == name]

    def wait_for(self, name: str, text: str = "") -> dict:
        """The first such event whose sentence has this text."""

        def found() -> dict | None:
            is_running = self.process.poll() is None
            event = next((each for each in self.events(name) if text in each["sentence"]), None)
            assert event or is_running, self.log.read_text()
            return event

        return wait_until(found, f"the event {name} {text}", self.log.read_text)

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(DEADLINE_S) == 0, self.log.read_text()
        assert "Traceback" not in self.log.read_text(), self.log.read_text()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(DEADLINE_S)


@contextlib.contextmanager
def acceptor(directory: Path, connect: str, *options, **named) -> Iterator[RunningAcceptor]:
    running = RunningAcceptor(directory, connect, *options, **named)
    try:
        yield running
        if running.process.poll() is None:
            running.stop()
    except Exception as error:
        error.add_note(f"The acceptor printed:\n{running.log.read_text()}")
        raise
    finally:
        running.kill()
