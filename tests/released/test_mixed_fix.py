"""A member trades on while its acceptor and its cluster are of different releases."""

import contextlib
import itertools
import re
import subprocess
import sys

import pytest
from fix_engines.clock import wait_for_open_venue
from fix_engines.peers import SocketPeer
from fix_stores import ORDER, VENUE
from processes.replica import DEADLINE_S, wait_until
from stored_cases import LATEST
from stores import unpack_code
from test_mixed import environment

NAMED = """
from leftfold import App
from leftfold.actors.fx import Credit, Member, Pair, Rfq

app = App(actors=[Member, Pair, Credit, Rfq], build="7")
"""


@pytest.fixture
def start(tmp_path):
    """Starts a command of a release, or of this code, and returns its process and its port."""

    def start(code, *arguments):
        log = tmp_path / f"{len(logs)}.log"
        logs.append(log)
        with log.open("wb") as output:
            command = [sys.executable, "-P", "-m", "leftfold.tools", *map(str, arguments)]
            options = {
                "cwd": tmp_path,
                "env": environment(code),
                "stdout": output,
                "stderr": output,
            }
            process = stack.enter_context(subprocess.Popen(command, **options))
        stack.callback(process.terminate)
        ready = re.compile(r"Ready on 127\.0\.0\.1:(\d+)")
        found = wait_until(lambda: ready.search(log.read_text()), "readiness", log.read_text)
        return process, int(found[1])

    logs = []
    with contextlib.ExitStack() as stack:
        yield start
    assert not any("Traceback" in log.read_text() for log in logs)


@pytest.mark.long
@pytest.mark.parametrize("app", [VENUE, "named:app"])
def test_acceptors_of_either_release_serve_through_an_upgrade(app, start, tmp_path):
    def trade(id):
        for side, member in enumerate(members, 1):
            member.send("0", "112=TEST|")
            member.send("D", ORDER.format(id=id, side=side))
            assert member.next(11, 39) == (id, "0")
        return [member.next(39, 527) for member in members]

    def fills():
        """The two reports of the next trade."""
        return [("2", f"EURUSD-{next(numbers)}")] * 2

    numbers = itertools.count(1)
    (tmp_path / "named.py").write_text(NAMED)
    old = unpack_code(LATEST, tmp_path / "release")
    wait_for_open_venue()
    with contextlib.ExitStack() as stack:
        replica, port = start(old, "run", app, "--dir", "data", "--port", 0)
        options = ("--connect", f"127.0.0.1:{port}", "--port", 0, "--grace-s", 120)
        ports = [start(code, "fix", app, *options)[1] for code in (old, None)]
        members = [
            stack.enter_context(SocketPeer(port, name=name))
            for port, name in zip(ports, ("ANN", "BOB"), strict=True)
        ]
        assert all(member.log_on("789=1|")[35] == "A" for member in members)
        assert trade("before") == fills()

        replica.terminate()
        replica.wait(DEADLINE_S)
        start(None, "run", app, "--dir", "data", "--port", port)

        assert trade("after") == fills()
        members[1].leave()
        members[1] = stack.enter_context(SocketPeer(ports[1], name="BOB", number=members[1].number))
        assert members[1].log_on()[35] == "A"
        with SocketPeer(ports[0], name="BOB", number=99) as second:
            assert second.log_on() is None
        members[1].send("H", "11=after|55=EUR/USD|54=2|")
        assert members[1].next(150, 39) == ("I", "2")
