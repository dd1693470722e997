"""Runs a case on real replicas. Clients, the web server and a worker start when first needed."""

import asyncio
import os
import re
import shutil
from functools import cached_property
from pathlib import Path

from processes.cluster import LEADER
from processes.turns import CLUSTER_TURNS

from leftfold import BlockingClient, Client, NoSuchActor
from leftfold.shm import Counters
from leftfold.tools.replicas.local_cluster import free_ports

from .cases import CONFIDANT, FAILOVER
from .findings import Wrong, expect, expect_no_traceback
from .formats import parse_json
from .programs import DEADLINE_S, Program, leftfold, wait_until
from .routes import ROUTES
from .web_clients import Page, Web
from .worlds import MODULES, World

APP = "served:app"
READY = re.compile(r"Ready on (127\.0\.0\.1:(\d+))")
SERVICES = ("page", "web", "worker", "blocking", "asyncio_client", "far")
"""The cached properties that depend on the cluster and on the app's version."""
ELECTION_MS = 5_000
"""A busy machine must not cause an election. A killed leader is replaced at once anyway."""


class Replica:
    def __init__(self, directory, port=0, *options):
        self.directory = directory
        self.program = Program("run", APP, "--dir", directory, "--port", port, *options)

    def ready(self):
        self.address, self.port = self.program.wait_for(READY).groups()
        self.generation = self._generation()
        return self

    def _generation(self):
        """It counts the starts of the replica's processes."""
        return parse_json((self.directory / "replica.json").read_text())["generation"]

    def status(self):
        return parse_json(leftfold("status", self.directory, "--json", codes=(0, 4)).stdout)

    def counter(self, name, process="consensus"):
        """Far cheaper than `status`, which matters while waiting."""
        return Counters.read(self.directory / "counters")[process].counters[name]

    def check(self):
        """Raise Wrong if a process has died, or printed a traceback."""
        output = self.program.output()
        expect_no_traceback(output.stdout + output.stderr)
        expect("exit code of the replica", output.code, None)
        if self._generation() != self.generation:
            raise Wrong("a process has died", output.stdout + output.stderr)


def _cluster():
    """By directory, the options of three members."""
    CLUSTER_TURNS.wait()
    peers = [f"127.0.0.1:{port}" for port in free_ports("127.0.0.1", 3)]
    options = ["--cluster", os.urandom(16).hex(), "--election-ms", ELECTION_MS]
    options += [f"--member={id}={peer}" for id, peer in enumerate(peers, 1)]
    return {Path(f"data{id}"): ("--peer-address", at, *options) for id, at in enumerate(peers, 1)}


class Replicas(World):
    """`replicas` are those that run, and `near` is their leader, whose `directory` the tools read."""

    app_name = APP

    def start(self):
        self.loop = asyncio.new_event_loop()
        self.members = _cluster() if FAILOVER in self.case.steps else {Path("data"): ()}
        self.replicas, self.ports = [], free_ports("127.0.0.1", len(self.members))
        self.callback(self._close)
        self._deploy_next_version()
        self.start_replica()

    def _deploy_next_version(self):
        self.load_next_version()
        shutil.copy(f"{MODULES[len(self.modules) - 1]}.py", "served.py")

    @property
    def address(self):
        return ",".join(f"127.0.0.1:{port}" for port in self.ports)

    def start_replica(self, *options):
        """Start every member that does not run."""
        self.runs_before_start = len(self.model.runs)
        running = [replica.directory for replica in self.replicas]
        started = [
            Replica(directory, port, *own, *options)
            for (directory, own), port in zip(self.members.items(), self.ports, strict=True)
            if directory not in running
        ]
        self.replicas += map(Replica.ready, started)
        self._find_leader()

    def _find_leader(self):
        def leader():
            return next((one for one in self.replicas if one.counter("role") == LEADER), None)

        is_alone = len(self.members) == 1
        self.near = self.replicas[0] if is_alone else wait_until("there is a leader", leader)
        self.directory = self.near.directory

    def stop_replica(self, how):
        """The leader goes last, so that it has no one to hand over to."""
        for replica in sorted(self.replicas, key=lambda replica: replica is self.near):
            self._stop(replica, how)

    def _stop(self, replica, how):
        self.replicas.remove(replica)
        with self.checking("the replica"):
            replica.check()
        how(replica.program)

    def replace_cluster(self, directory):
        """By one restored replica."""
        self.members, self.ports = {directory: ()}, self.ports[:1]

    def fail_over(self):
        """The old leader stays away until the next restart, or the end of the history."""
        self._stop(self.near, Program.kill)
        if self.replicas:
            self._find_leader()
        else:
            self.start_replica()

    def end_history(self):
        """The old leader returns, and must catch up without a difference."""
        if len(self.members) > 1:
            self.start_replica()
            index = self.index()
            for replica in self.replicas:
                has_all = lambda replica=replica: replica.counter("applied_index", "logic") >= index
                wait_until("every member has caught up", has_all, replica.program.text)
                replica.check()

    def stop_services(self):
        for name in SERVICES:
            service = vars(self).pop(name, None)
            with self.checking(f"stopping {name}"):
                if isinstance(service, Client):
                    self.loop.run_until_complete(service.aclose())
                elif isinstance(service, Replica):
                    try:
                        service.check()
                    finally:
                        service.program.kill()
                elif isinstance(service, Program):
                    service.stop()
                elif service is not None:
                    service.close()

    def _close(self):
        self.stop_services()
        with self.checking("the replica"):
            self.stop_replica(Program.stop)

    @cached_property
    def blocking(self):
        options = {"caller": CONFIDANT, "deadline_s": DEADLINE_S, "connect_s": DEADLINE_S}
        return BlockingClient.connect(self.address, **options).__enter__()

    @cached_property
    def asyncio_client(self):
        async def connect():
            options = {"deadline_s": DEADLINE_S, "connect_s": DEADLINE_S}
            return await Client.connect(self.address, **options).__aenter__()

        return self.loop.run_until_complete(connect())

    def ask(self, *request):
        return self.blocking.ask(*request)

    def in_asyncio(self, use):
        """The result of a function that takes the asyncio client and returns an awaitable."""
        client = self.asyncio_client

        async def run():
            return await use(client)

        return self.loop.run_until_complete(run())

    @cached_property
    def web(self):
        return Web(APP, self.address)

    @cached_property
    def page(self):
        return Page(self.web)

    @cached_property
    def worker(self):
        return Program("work", APP, "--connect", self.address)

    @cached_property
    def far(self):
        return Replica(Path(self.modules[-1].FAR)).ready()

    def ask_cluster(self, command, *arguments, codes=(0,)):
        """The output of a command that connects to the replica."""
        return leftfold(command, *arguments, "--connect", self.address, codes=codes)

    def carry(self, *, outward):
        """Deliver the posts of one direction, through a file."""
        ends = [("near", self), (self.modules[-1].FAR, self.far)]
        (name, sender), (to, receiver) = ends if outward else reversed(ends)
        file = f"{name}-to-{to}.jsonl"
        options = "--as", name, "--posts-to", to, "--once"
        leftfold("export", APP, "--connect", sender.address, "--to", file, *options)
        leftfold("import", APP, "--connect", receiver.address, "--from", file, "--once")

    def _ticks(self, call):
        """The actor's ticks, or None if it does not exist; and the log's index."""
        query = self.evaluate(f"{self.model.actors[call.actor].message_name('ticks_now')}()")
        try:
            ticks, position = self.blocking.query_with_position(call.key, query)
        except NoSuchActor as error:
            ticks, position = None, error.position
        return getattr(ticks, "value", ticks), position[0]

    def settle(self, call):
        """Wait for what the call has left for later."""
        later = ROUTES[call.route].later
        if later == "returned":
            self.carry(outward=True)
            self.carry(outward=False)
        elif later == "effect":
            wait_until("the effect has its result", self._has_all_results, self.worker.text)
        elif later == "given up":
            wait_until("the effect is given up", self._has_given_up_all, self.worker.text)
        elif later == "cancelled":
            wait_until("the effect is cancelled", self._has_all_results)
        elif later == "attempt":
            running = lambda: [row["key"] for row in self._effects() if row["phase"] == "running"]
            self.cancel_attempt(call, *wait_until("an attempt runs", running, self.worker.text))
            wait_until("the attempt has ended", self._has_all_results, self.worker.text)
        wait_until("the timers have run", lambda: self._ticks(call)[0] == self.model.ticks(call))

    def _effects(self):
        return parse_json(self.ask_cluster("effects", "--json").stdout)["effects"]

    def _has_all_results(self):
        waiting = [effect for effect in self._effects() if effect["phase"] != "finished"]
        return len(waiting) <= len(self.model.waiting) and self._has_parked_all()

    def _has_given_up_all(self):
        listed = parse_json(self.ask_cluster("effects", "--given-up", "--json").stdout)
        return listed["given_up_total"] == len(self.model.given_up)

    def _has_parked_all(self):
        total = parse_json(self.ask_cluster("parked", "--json").stdout)["total"]
        return total == len(self.model.parked)

    def index(self):
        return self._ticks(self.case.calls[0])[1]

    def check_state(self):
        self.check_queries(self.python_query(self.blocking.query))

    def upgrade(self):
        self.stop_services()
        self.stop_replica(Program.stop)
        self._deploy_next_version()
        self.start_replica()

        def is_active():
            report = parse_json(self.ask_cluster("upgrade", "--json").stdout)
            return report["build"] == report["voters"][0]["offers"]

        wait_until("the new build is active", is_active, self.near.program.text)
        wait_until("what was parked has run again", self._has_parked_all)
