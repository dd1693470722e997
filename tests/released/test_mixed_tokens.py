"""A cluster with tokens keeps serving while some of its replicas run an older release."""

import re
import subprocess
import sys
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pytest
from fix_engines.peers import SocketPeer
from processes.replica import DEADLINE_S, wait_until
from stored_cases import LATEST
from stores import unpack_code
from test_mixed import environment

from leftfold.tools.replicas.local_cluster import free_ports

APP = """
from leftfold import Actor, App, command, fix

class Member(fix.Session):
    pass

class Cart(Actor[str], allow="anyone"):
    @command(web=True)
    def add(self) -> int:
        return 7

app = App(actors=[Cart, Member])
"""
LEFTFOLD = (sys.executable, "-P", "-m", "leftfold.tools")


@pytest.mark.long
def test_the_servers_of_an_upgraded_replica_reach_an_older_leader(tmp_path, monkeypatch):
    def start(code, id, *options):
        members = [f"--member={each}=127.0.0.1:{port}" for each, port in peers.items()]
        command = [*LEFTFOLD, "run", "shop:app", f"--dir=data-{id}", "--port=0", *options]
        command += [f"--cluster={'1' * 32}", f"--peer-address=127.0.0.1:{peers[id]}", *members]
        with (tmp_path / f"{id}.log").open("wb") as log:
            process = subprocess.Popen(command, env=environment(code), stdout=log, stderr=log)
        stack.enter_context(process)
        stack.callback(process.terminate)
        return process

    def port_after(words):
        output = (tmp_path / "2.log").read_text
        pattern = re.compile(rf"{words} \S*127\.0\.0\.1:(\d+)")
        return int(wait_until(lambda: pattern.search(output()), words, output)[1])

    def run(*arguments):
        return subprocess.check_output([*LEFTFOLD, *arguments, "--dir=data-2"], text=True)

    def is_led_by_the_older():
        return re.search(r"^1 .* leader", run("members"), re.MULTILINE)

    old = unpack_code(LATEST, tmp_path / "release")
    (tmp_path / "shop.py").write_text(APP)
    (tmp_path / "servers.toml").write_text("[web]\nport = 0\n[fix]\nport = 0")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("LEFTFOLD_TOKEN", "5f0c1e7a9b3d4c2e")
    peers = dict(enumerate(free_ports("127.0.0.1", 2), 1))
    with ExitStack() as stack:
        start(old, 1, "--election-ms=2000")
        follower = start(old, 2, "--election-ms=2000")
        port_after("Ready on")
        follower.terminate()
        follower.wait(DEADLINE_S)
        start(None, 2, "--config=servers.toml")
        web_port = port_after("For browsers on")
        fix_port = port_after("For FIX on")
        if not is_led_by_the_older():
            run("transfer", "1")

        with closing(HTTPConnection("127.0.0.1", web_port, timeout=DEADLINE_S)) as web:
            web.request("POST", "/ask/Cart/ann/add", "{}", {"Content-Type": "application/json"})
            assert web.getresponse().read().strip() == b"7"
        with SocketPeer(fix_port, name="ANN") as member:
            assert member.log_on()[35] == "A"
        assert is_led_by_the_older()
