"""The replicas on one machine, and one of each long-lived party on another, behind a NAT.

The cluster `east` has a voter and a learner, and posts to the lone replica `west`. No option changes
a period or a timeout.
"""

import gzip
import os
import re
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

from faults.nat import Nat
from processes.resp_client import RespClient
from processes.turns import CLUSTER_TURNS

from left_alone.machine import Machine
from leftfold.runtime.web.script import FOLDER
from leftfold.tools.replicas.local_cluster import free_ports

APP = "all_parties:app"
HERE = Path(__file__).parent
PORTS = (
    *("east", "east_peers", "learner", "learner_peers", "west"),
    *("resp", "health", "metrics", "web", "http", "fix"),
)
DAY_S = 86_400
START_OF_DAY_S = 1_200
"""A test begins this long after midnight, when the hour's backup is due."""
ROUTINE = re.compile(
    r'answer |{"time": "[^"]*", "level": "info"|{"event": ?"(?!warning|died|\w*failed|output)\w+"'
)
"""Any other line of a program counts as a warning."""


class Deployment:
    def __init__(self, directory, cleanup):
        self.nat = Nat()
        cleanup.callback(self.nat.close)
        self.servers, self.clients = Machine(directory / "servers"), Machine(directory / "clients")
        cleanup.callback(self.servers.end)
        cleanup.callback(self.clients.end)
        self.advance(DAY_S + START_OF_DAY_S - int(self.servers.time_s()) % DAY_S)
        self.ports = dict(zip(PORTS, free_ports("127.0.0.1", len(PORTS)), strict=True))
        self.backups = self.servers.directory / "backups"
        self.exported = self.clients.directory / "events.jsonl"
        self.imported = self.clients.directory / "commands.jsonl"
        self.uses = 0
        """How often every party has been used."""
        self.redis = None
        cleanup.callback(lambda: self.redis and self.redis.socket.close())

    def address(self, name):
        return f"127.0.0.1:{self.ports[name]}"

    def advance(self, seconds):
        for machine in (self.servers, self.clients):
            machine.advance(seconds)

    def rotate_export(self):
        """Leave the files as logrotate does after a week without an event."""
        rotated = self.exported.with_name(f"{self.exported.name}.1.gz")
        rotated.write_bytes(gzip.compress(b""))
        os.utime(rotated, (time.time() + 8 * DAY_S,) * 2)
        self.exported.unlink()

    def start_replicas(self):
        def start(name, *arguments):
            options = "--dir", name, "--port", ports[name], "--json"
            return self.servers.leftfold(name, *arguments, *options)

        ports, peers = self.ports, self.address("east_peers")
        is_new = not self.servers.programs
        founding = "--cluster", os.urandom(16).hex(), "--member", f"1={peers}"
        services = [
            word for name in ("resp", "health", "metrics") for word in (f"--{name}", ports[name])
        ]
        options = "--peer-address", peers, "--backup", self.backups, *services
        east = start("east", "run", APP, *options, *founding * is_new)
        west = start("west", "run", APP)
        self._wait_ready(east)
        arguments = ("join", self.address("east"), "--learner") if is_new else ("run", APP)
        learner = start("learner", *arguments, "--peer-address", self.address("learner_peers"))
        self._wait_ready(west, learner)
        self.redis = RespClient(ports["resp"])

    def stop_replicas(self):
        self.redis.socket.close()
        for name in ("learner", "east", "west"):
            self.servers.programs[name].stop()

    def start_parties(self):
        def start(name, command, *options, connect="east"):
            arguments = command, APP, "--connect", outside[connect], "--json", *options
            return self.clients.leftfold(name, *arguments)

        ports, directory = self.ports, self.clients.directory
        outside = {
            name: f"127.0.0.1:{self.nat.forward(ports[name])}" for name in ("east", "west", "web")
        }
        for name in (self.imported, "posts.jsonl"):
            (directory / name).touch()
        (directory / "members.toml").write_text('[BANK]\npassword = "example"\n')
        logins = "--caller", "all_parties:who"
        web = start("web", "web", "--port", ports["web"], "--http", ports["http"], *logins)
        acceptor = start("fix", "fix", "--port", ports["fix"], "--members", "members.toml")
        start("worker", "work")
        start("exporter", "export", "--to", self.exported)
        start("importer", "import", "--from", self.imported)
        start(
            "post exporter", "export", "--to", "posts.jsonl", "--as", "east", "--posts-to", "west"
        )
        start("post importer", "import", "--from", "posts.jsonl", connect="west")
        self.clients.python("python", (HERE / "python_clients.py").read_text(), outside["east"])
        self._wait_ready(web, acceptor)
        url = f"ws://{outside['web']}/leftfold"
        self.clients.node("pages", HERE / "pages.mjs", FOLDER / "leftfold.js", url)

    @staticmethod
    def _wait_ready(*programs):
        for program in programs:
            program.wait_until(
                lambda program=program: re.search('Ready on|"ready"', program.output()), "Ready"
            )

    def new_warnings(self):
        """What any program has warned of since the last call."""
        programs = self.servers.programs | self.clients.programs
        return [
            f"{name}: {line}"
            for name, program in programs.items()
            for line in program.new_lines()
            if name != "status" and not ROUTINE.match(line)
        ]


@contextmanager
def deployed(directory):
    CLUSTER_TURNS.wait()
    with ExitStack() as cleanup:
        deployment = Deployment(directory, cleanup)
        deployment.start_replicas()
        deployment.start_parties()
        yield deployment
