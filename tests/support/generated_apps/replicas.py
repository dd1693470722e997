"""Runs a case on real replicas. Clients, the web server and a worker start when first needed."""

import asyncio
import re
import shutil
from functools import cached_property
from pathlib import Path

from leftfold import BlockingClient, Client, NoSuchActor

from .cases import CONFIDANT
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


class Replica:
    def __init__(self, directory, port=0):
        self.directory = directory
        self.program = Program("run", APP, "--dir", directory, "--port", port)
        self.address, self.port = self.program.wait_for(READY).groups()
        self.generation = self._generation()

    def _generation(self):
        """It counts the starts of the replica's processes."""
        return parse_json((self.directory / "replica.json").read_text())["generation"]

    def status(self):
        return parse_json(leftfold("status", self.directory, "--json", codes=(0, 4)).stdout)

    def check(self):
        """Raise Wrong if a process has died, or printed a traceback."""
        output = self.program.output()
        expect_no_traceback(output.stdout + output.stderr)
        expect("exit code of the replica", output.code, None)
        if self._generation() != self.generation:
            raise Wrong("a process has died", output.stdout + output.stderr)


class Replicas(World):
    app_name = APP

    def start(self):
        self.loop = asyncio.new_event_loop()
        self.near, self.directory = None, Path("data")
        self.callback(self._close)
        self._deploy_next_version()
        self.start_replica()

    def _deploy_next_version(self):
        self.load_next_version()
        shutil.copy(f"{MODULES[len(self.modules) - 1]}.py", "served.py")

    def start_replica(self):
        self.runs_before_start = len(self.model.runs)
        self.near = Replica(self.directory, self.near.port if self.near else 0)

    def stop_replica(self, how):
        with self.checking("the replica"):
            self.near.check()
        how(self.near.program)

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
        if self.near is not None:
            with self.checking("the replica"):
                self.stop_replica(Program.stop)

    @cached_property
    def blocking(self):
        options = {"caller": CONFIDANT, "deadline_s": DEADLINE_S, "connect_s": DEADLINE_S}
        return BlockingClient.connect(self.near.address, **options).__enter__()

    @cached_property
    def asyncio_client(self):
        async def connect():
            options = {"deadline_s": DEADLINE_S, "connect_s": DEADLINE_S}
            return await Client.connect(self.near.address, **options).__aenter__()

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
        return Web(APP, self.near.address)

    @cached_property
    def page(self):
        return Page(self.web)

    @cached_property
    def worker(self):
        return Program("work", APP, "--connect", self.near.address)

    @cached_property
    def far(self):
        return Replica(Path(self.modules[-1].FAR))

    def ask_cluster(self, command, *arguments):
        """The output of a command that connects to the replica."""
        return leftfold(command, *arguments, "--connect", self.near.address)

    def carry(self, *, outward):
        """Deliver the posts of one direction, through a file."""
        ends = [("near", self.near), (self.modules[-1].FAR, self.far)]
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
        wait_until("the timers have run", lambda: self._ticks(call)[0] == self.model.ticks(call))

    def _has_all_results(self):
        effects = parse_json(self.ask_cluster("effects", "--json").stdout)["effects"]
        waiting = [effect for effect in effects if effect["phase"] != "finished"]
        return len(waiting) <= len(self.model.pending)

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
        parked = lambda: parse_json(self.ask_cluster("parked", "--json").stdout)["total"]
        wait_until("what was parked has run again", lambda: parked() == len(self.model.parked))
