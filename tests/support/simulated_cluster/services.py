"""Runs a real worker or exporter against a simulated cluster, as a process that can be killed."""

import asyncio
import contextlib
from types import SimpleNamespace
from unittest import mock

from leftfold.runtime.client import service_client
from leftfold.runtime.client.transport.credentials import Credentials
from leftfold.runtime.streams import exporter
from leftfold.runtime.worker import process as worker
from leftfold.runtime.worker import results


class _Client(service_client.ServiceClient):
    is_killed = False
    others = ()
    """The process's further sessions."""

    def with_own_session(self):
        other = _Client("", lambda *_: None, credentials=self.credentials)
        self.others = (*self.others, other)
        return other

    async def _connect(self):
        if self.is_killed:
            raise asyncio.CancelledError
        return await super()._connect()


class Service:
    """`build` takes a ServiceClient, and returns an object with a coroutine `run`."""

    def __init__(self, cluster, build):
        self.cluster, self._build = cluster, build
        self.task = self._client = None

    def start(self):
        self._client = _Client(
            "", lambda _, text: self.cluster.note(text), credentials=Credentials()
        )
        self.cluster.complete(self._client.__aenter__())
        self.task = self.cluster.spawn(self._build(self._client).run())

    def kill(self):
        """Nothing more reaches the cluster, not even the end of its session."""
        self.cluster.note("a service is killed")
        clients = [self._client, *self._client.others]
        sessions = [client._client for client in clients if client._client is not None]
        for client in clients:
            client._client, client.is_killed = None, True
        self.task.cancel()
        for session in sessions:
            session.keep = True
            self.cluster.complete(session.aclose())
        self.cluster.run_until(self.task.done, "it has ended")

    def restart(self):
        self.kill()
        self.start()


@contextlib.contextmanager
def service(cluster, build, **client_options):
    """A Service that runs until the block ends."""
    clock = SimpleNamespace(monotonic=cluster.loop.time)
    clients = SimpleNamespace(connect=lambda *_, **__: cluster.client(**client_options))
    with contextlib.ExitStack() as patches:
        patches.enter_context(mock.patch.object(service_client, "Client", clients))
        for module in (service_client, exporter, worker, results):
            patches.enter_context(mock.patch.object(module, "time", clock))
        running = Service(cluster, build)
        running.start()
        yield running
        running.kill()
