"""Shared by the tests of effects and streams: real servers on loopback, processes that can be
killed and restarted, and an in-memory cluster. Each server is read with its own client library."""

import asyncio
import contextlib
import importlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.parse import urlsplit

import nats
import psycopg
import pytest
import redis
from paths import APPS, ROOT
from processes.command import start
from processes.replica import DEADLINE_S, wait_until

from leftfold.actors.codec.message_sizes import outside_bytes_max
from leftfold.actors.testing import Folded
from leftfold.runtime.client.service_client import ServiceClient
from leftfold.tools.benchmarks.rivals import nats_server
from leftfold.tools.replicas.local_cluster import free_ports


def page_module(page, name, directory):
    """Save the example files from a page of the manual, and import one of them."""
    markdown = (ROOT / f"docs/guides/{page}.md").read_text()
    for file, source in re.findall(r"```python\n# (\w+\.py)\n(.*?)```", markdown, re.DOTALL):
        (directory / file).write_text(source)
    return _imported(name, directory)


def app_module(name, directory, *others):
    """Copy test apps to where a user would keep them, and import the first."""
    for module in (name, *others):
        shutil.copy(APPS / f"{module}.py", directory)
    return _imported(name, directory)


@contextlib.contextmanager
def _imported(name, directory):
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(directory)
        try:
            yield importlib.import_module(name)
        finally:
            sys.modules.pop(name, None)


class FoldedCluster(ServiceClient):
    """A `Folded` that stands in for a cluster."""

    def __init__(self, app, **options):
        self.fold, self.logged = Folded(app, **options), []
        super().__init__("", lambda level, message: self.logged.append(message))

    @property
    def message_bytes_max(self):
        return outside_bytes_max(self.fold.machine.active_rules)

    def with_own_session(self):
        return contextlib.nullcontext(self)

    async def _send(self, request, *, is_query):
        await asyncio.sleep(0)
        return self.fold.ask_system(request)

    async def ask_each(self, requests):
        return [await self.ask(request) for request in requests]

    async def ask_all(self, requests):
        return [await self.ask_or_end(request) for request in requests]


class Killed(BaseException):
    pass


class MortalCluster(FoldedCluster):
    """Simulates a kill of the importer before or after one of the next requests."""

    steps_left = -1

    async def _send(self, request, *, is_query):
        self._step()
        reply = await super()._send(request, is_query=is_query)
        self._step()
        return reply

    def _step(self):
        self.steps_left -= 1
        if self.steps_left == 0:
            raise Killed


async def until(condition, *tasks):
    """Wait for a condition in an event loop; fails if any of the tasks finishes first."""
    async with asyncio.timeout(DEADLINE_S):
        while not condition():
            for task in tasks:
                assert not task.done(), task.result()
            await asyncio.sleep(0.002)


class Process:
    """A program that runs within a `with` block."""

    def __init__(self, command, log, **options):
        self.command, self.log, self.options = [*map(str, command)], log, options

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *raised):
        self.kill()

    def start(self):
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log, **self.options)

    def check(self):
        assert self.process.poll() is None, self.log.read_text()[-3000:]
        return True

    def kill(self):
        self.process.kill()
        self.process.wait(DEADLINE_S)

    def restart(self):
        self.check()
        self.kill()
        self.start()

    def stop(self):
        self.process.terminate()
        return self.process.wait(DEADLINE_S)


class Command(Process):
    """A `leftfold` command."""

    def start(self):
        with self.log.open("ab") as log, open(os.devnull) as nothing:
            self.process = start(self.command, (nothing, log, log), **self.options)


def leftfold(log, *arguments, cwd=None, **environment):
    return Command(arguments, log, cwd=cwd, variables=environment)


class Server(Process):
    def start(self):
        super().start()
        wait_until(lambda: self.check() and self.answers(), f"{self.url} answers")

    def address(self, stream):
        return self.url


class Nats(Server):
    def __init__(self, directory, port=None):
        self.port = port or free_ports("127.0.0.1", 1)[0]
        self.url = f"nats://127.0.0.1:{self.port}"
        super().__init__(nats_server.command(directory, self.port), directory / "nats.log")

    def cluster_size(self):
        with (
            socket.create_connection(("127.0.0.1", self.port)) as connection,
            connection.makefile() as lines,
        ):
            return len(json.loads(lines.readline()[4:]).get("connect_urls", ()))

    def create(self, stream, **config):
        subjects = [f"{stream}.>"]
        self.call(
            lambda js: js.add_stream(name=stream, subjects=subjects, allow_atomic=True, **config)
        )

    def remove(self, stream, at):
        """Remove the message at this index, counting all messages ever published."""
        self.call(lambda js: js.delete_msg(stream, at + 1))

    def answers(self):
        with (
            contextlib.suppress(OSError),
            socket.create_connection(("127.0.0.1", self.port)) as connection,
        ):
            return connection.recv(4) == b"INFO"

    def call(self, work):
        async def connected():
            async with await nats.connect(self.url, connect_timeout=DEADLINE_S) as client:
                return await work(client.jetstream(timeout=DEADLINE_S))

        return asyncio.run(connected())

    def count(self, stream):
        async def work(js):
            return sum(
                info.state.messages
                for info in await js.streams_info()
                if info.config.name == stream
            )

        return self.call(work)

    def payloads(self, stream):
        async def work(js):
            count = (await js.stream_info(stream)).state.messages
            reader = await js.subscribe(f"{stream}.>", ordered_consumer=True)
            return [(await reader.next_msg(DEADLINE_S)).data for _ in range(count)]

        return self.call(work)

    def publish(self, stream, *messages):
        async def work(js):
            with contextlib.suppress(nats.js.errors.BadRequestError):  # `create` may have added it.
                await js.add_stream(name=stream, subjects=[f"{stream}.>"], allow_atomic=True)
            for message in messages:
                await js.publish(f"{stream}.in", message)

        self.call(work)

    def expire(self, stream):
        self.call(lambda js: js.purge_stream(stream))

    def delete(self, stream):
        self.call(lambda js: js.delete_stream(stream))


class Redis(Server):
    def __init__(self, directory):
        if not shutil.which("redis-server"):
            pytest.skip("needs redis-server")
        (port,) = free_ports("127.0.0.1", 1)
        self.url = f"redis://127.0.0.1:{port}"
        options = ["--bind", "127.0.0.1", "--port", port, "--appendonly", "yes", "--save", ""]
        super().__init__(["redis-server", *options], directory / "redis.log", cwd=directory)

    def call(self, method, *arguments, **options):
        with redis.Redis.from_url(self.url, protocol=2, socket_timeout=DEADLINE_S) as client:
            return getattr(client, method)(*arguments, **options)

    def answers(self):
        with contextlib.suppress(redis.RedisError):
            return self.call("dbsize") >= 0

    def count(self, stream):
        return self.call("xlen", stream)

    def payloads(self, stream):
        return [fields[b"data"] for _, fields in self.call("xrange", stream)]

    def publish(self, stream, *messages):
        for message in messages:
            self.call("xadd", stream, {"data": message})

    def remove(self, stream, at):
        self.call("xdel", stream, self.call("xrange", stream)[at][0])

    def expire(self, stream):
        self.call("xtrim", stream, 0, approximate=False)

    def delete(self, stream):
        self.call("delete", stream)


class Postgresql(Server):
    """Runs outside pytest's directories: it refuses to run as root, and other users cannot enter
    them."""

    def __init__(self, directory, host="127.0.0.1"):
        initdb = shutil.which("initdb") or max(
            Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None
        )
        if initdb is None:
            pytest.skip("needs PostgreSQL's server")
        self.data = tempfile.mkdtemp(prefix="leftfold-postgresql-")
        options = {"cwd": self.data}
        if os.geteuid() == 0:
            shutil.chown(self.data, "nobody")
            options["user"] = "nobody"
        init_command = [
            initdb,
            "-D",
            ".",
            "-U",
            "test",
            "-A",
            "trust",
            "-E",
            "UTF8",
            "--no-locale",
            "-N",
        ]
        subprocess.run(init_command, check=True, capture_output=True, **options)
        Path(self.data, "pg_hba.conf").write_text("host all all samenet trust\n")
        (port,) = free_ports(host, 1)
        self.url = f"postgresql://test@{host}:{port}/postgres"
        command = [
            Path(initdb).resolve().with_name("postgres"),
            "-D",
            ".",
            "-h",
            host,
            "-p",
            port,
        ]
        settings = ["-k", "", "-c", "dynamic_shared_memory_type=mmap", "-c", "fsync=off"]
        super().__init__([*command, *settings], directory / "postgresql.log", **options)

    def __exit__(self, *raised):
        self.kill()
        shutil.rmtree(self.data)

    def kill(self):
        """SIGQUIT stops all its processes at once, as in a crash; the next start runs recovery."""
        self.process.send_signal(signal.SIGQUIT)
        self.process.wait(DEADLINE_S)

    def call(self, statement):
        with psycopg.connect(self.url) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def answers(self):
        with contextlib.suppress(psycopg.OperationalError):
            return self.call("SELECT 1")

    def count(self, stream):
        return self.call(f"SELECT count(*) FROM {stream}")[0][0]

    def payloads(self, stream):
        columns = "concat_ws('.', log_index, ordinal, number), time_ns, actor, key, message, fields"
        rows = self.call(f"SELECT {columns} FROM {stream} ORDER BY log_index, ordinal, number")
        names = ("position", "time_ns", "actor", "key", "message", "fields")
        return [json.dumps(dict(zip(names, row, strict=True))) for row in rows]

    def delete(self, stream):
        self.call(f"DROP TABLE {stream}")


class PgBouncer(Postgresql):
    """In transaction mode, with one connection to the server and no prepared statements."""

    def __init__(self, server):
        program = shutil.which("pgbouncer", path=f"{os.environ['PATH']}:/usr/sbin")
        if program is None:
            pytest.skip("needs pgbouncer")
        (port,), directory = free_ports("127.0.0.1", 1), Path(server.data)
        (directory / "users.txt").write_text('"test" ""\n')
        (directory / "pool.ini").write_text(
            f"[databases]\npostgres = host=127.0.0.1 port={urlsplit(server.url).port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
            "auth_type = trust\nauth_file = users.txt\npool_mode = transaction\n"
            "default_pool_size = 1\n"
        )
        for name in ("users.txt", "pool.ini"):
            (directory / name).chmod(0o644)
        self.url = f"postgresql://test@127.0.0.1:{port}/postgres"
        log = server.log.with_name("pgbouncer.log")
        Process.__init__(self, [program, "pool.ini"], log, **server.options)

    __exit__, kill = Process.__exit__, Process.kill


class Files(contextlib.AbstractContextManager):
    def __init__(self, directory):
        self.directory = directory

    def __exit__(self, *raised):
        pass

    def address(self, stream):
        return str(self.directory / f"{stream}.jsonl")

    def count(self, stream):
        return Path(self.address(stream)).read_bytes().count(b"\n")

    def payloads(self, stream):
        return Path(self.address(stream)).read_bytes().splitlines()

    def publish(self, stream, *messages):
        with open(self.address(stream), "ab") as file:
            file.writelines(message + b"\n" for message in messages)

    def delete(self, stream):
        (self.directory / f".{stream}.jsonl.exported").unlink(missing_ok=True)
        os.remove(self.address(stream))


SERVERS = {"nats": Nats, "redis": Redis, "postgresql": Postgresql, "file": Files}
