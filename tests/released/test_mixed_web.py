"""Pages stay open while their web servers and replicas are upgraded from the latest release."""

import contextlib
import json
import os
import select
import subprocess
from unittest import mock

import pytest
from logbook import Logbook
from processes.replica import DEADLINE_S, wait_until
from processes.web_server import web_server
from stored_cases import LATEST
from stores import HERE, unpack_code
from test_mixed import Mixed, environment

from leftfold import BlockingClient
from leftfold.actors.protocol.rules import NEWEST
from leftfold.runtime.protocol.slots import CONTROL_STATUS
from leftfold.runtime.web.script import FOLDER
from leftfold.tools.replicas.local_cluster import free_ports

APP = "logbook:app"


class Site:
    """Three replicas and a web server of a release, with pages that run its script and today's."""

    def __init__(self, directory, release, cleanup):
        self._directory = directory
        self._cleanup = cleanup
        self.cluster = Mixed(directory, APP)
        cleanup.callback(self.cluster.end)
        for id in self.cluster.initial_members:
            self.cluster.start(id, release)
        self.cluster.wait_ready()
        self._addresses = ",".join(f"{host}:{port}" for host, port in self.cluster.addresses)
        self._client = cleanup.enter_context(BlockingClient.connect(self._addresses))
        self._ports = list(free_ports("127.0.0.1", 2))
        self._server = self._start_web_server(release)
        urls = ",".join(f"ws://127.0.0.1:{port}/leftfold" for port in self._ports)
        scripts = release / "leftfold/runtime/web/script/leftfold.js", FOLDER / "leftfold.js"
        node = "node", "--no-warnings", HERE / "open_pages.mjs"
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self._pages = cleanup.enter_context(subprocess.Popen([*node, urls, *scripts], **pipes))
        cleanup.callback(self._pages.kill)
        self._tell("write")
        self._check()

    def _start_web_server(self, release):
        self._ports.reverse()
        arguments = self._directory, self._addresses, "--caller", "logbook:who"
        with mock.patch.dict(os.environ, environment(release)):
            server = self._cleanup.enter_context(
                web_server(*arguments, app=APP, cwd=HERE, port=self._ports[0])
            )
        with open(f"/proc/{server.process.pid}/maps") as maps:
            assert release is None or str(release) in maps.read()
        return server

    def _tell(self, action):
        """Returns what each page has sent so far. Its key begins with its caller."""
        print(action, file=self._pages.stdin, flush=True)
        assert select.select([self._pages.stdout], [], [], DEADLINE_S)[0], f"{action} does not end"
        counts = json.loads(self._pages.stdout.readline())
        return {
            key: [(key.partition(":")[0], number) for number in range(count)]
            for key, count in counts.items()
        }

    def _written(self, keys):
        return {key: self._client.query(key, Logbook.read()) for key in keys}

    def _check(self):
        sent = self._tell("awaitReplies")
        assert self._written(sent) == sent
        self._tell("awaitEvents")

    def replace_web_server(self, release):
        """Each page arrives with a command that has run, one that may have, and one that has not."""
        former, self._server = self._server, self._start_web_server(release)
        self._tell("loseReplies")
        sent = self._tell("write")
        wait_until(lambda: self._written(sent) == sent, "the commands have run")
        self._tell("write")
        former.kill()
        self._tell("write")
        self._check()

    def upgrade_replicas(self):
        cluster = self.cluster
        for id in cluster.initial_members:
            self._tell("write")
            cluster.stop(id)
            self._tell("write")
            cluster.start(id)
            cluster.wait_ready(id)
            self._check()
        wait_until(
            lambda: cluster.control(1, CONTROL_STATUS)["rules"] == NEWEST,
            "the cluster reaches the newest version",
        )


@pytest.mark.campaign
@pytest.mark.long
def test_open_pages_of_users_and_guests_lose_and_repeat_no_command_or_event(tmp_path):
    """Pages move between old and new web servers in both directions, under both cluster versions."""
    old = unpack_code(LATEST, tmp_path / "release")
    with contextlib.ExitStack() as cleanup:
        site = Site(tmp_path, old, cleanup)
        site.replace_web_server(None)
        site.replace_web_server(old)
        site.replace_web_server(None)
        site.upgrade_replicas()
        site.replace_web_server(old)
        site.replace_web_server(None)
