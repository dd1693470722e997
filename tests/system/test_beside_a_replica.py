"""Every long-running process beside a cluster follows a member to a new address, and outlives the
folder of the release from which it was started."""

import asyncio
import json
import os
import shutil
import signal
import urllib.request
from contextlib import ExitStack
from pathlib import Path

import pytest
from fix_engines.acceptors import acceptor
from fix_engines.peers import SocketPeer
from paths import APPS
from processes.cluster import cluster
from processes.command import leftfold, start
from processes.console_server import console
from processes.replica import DEADLINE_S, replica, wait_until
from processes.terminal import Terminal
from processes.web_server import web_server

from leftfold import Actor, BlockingClient, Client, UnknownMessage, command, query
from leftfold.runtime.replica.host_address import address_text
from leftfold.tools.replicas.local_cluster import free_ports

pytestmark = pytest.mark.campaign
APP = "shop:app"
SHOP = """
from fix_desk import Book, Member
from leftfold import Actor, App, Effect, GaveUp, command, effect, event, on_result, query

@effect
class Pack(Effect[str]):
    pass

@event
class Packed:
    label: str

class Order(Actor[str]):
    @command(web=True, allow="users")
    def place(self) -> None:
        self.context.start(Pack())

    @on_result
    def packed(self, pack: Pack, label: str | GaveUp) -> None:
        self.context.emit(Packed(str(label)))

    @{kind}
    def {name}(self) -> int:
        return 0

app = App(actors=[Order, Book, Member])
"""
FUNCTIONS = """
from leftfold import runs
from shop import Order, Pack

def text():
    import labels  # It is first needed when its file is gone.
    return labels.TEXT

@runs(Pack)
def pack(pack, key):
    return text()

def order(line):
    return text() and line.decode(), Order.place()

def line(event):
    return f"{event.key} {event.message.label} {text()}" if hasattr(event.message, "label") else None

def caller(token):
    return text()
"""


class Order(Actor[str]):
    """What the clients know of both releases."""

    @command
    def place(self) -> None: ...

    @command
    def wrap(self) -> int: ...

    @query
    def weigh(self) -> int: ...


def release(folder, kind, name):
    (folder / "pages").mkdir(parents=True)
    shutil.copy(APPS / "fix_desk.py", folder)
    (folder / "shop.py").write_text(SHOP.format(kind=kind, name=name))
    (folder / "functions.py").write_text(FUNCTIONS)
    (folder / "labels.py").write_text("TEXT = 'fragile'")
    return folder


def fetch(url, body=None):
    request = urllib.request.Request(url, body, {"Authorization": "Bearer ann"})
    with urllib.request.urlopen(request, timeout=DEADLINE_S) as response:
        return response.read().decode()


def start_in(stack, folder, *arguments):
    """Run a command in a release's folder. It writes to the file `log` beside that."""
    with (folder.parent / "log").open("ab") as output, open(os.devnull) as nothing:
        process = start(arguments, (nothing, output, output), folder)
    stack.callback(process.wait, DEADLINE_S)
    stack.callback(process.kill)
    return process


class Companions:
    """A web server, a FIX acceptor, a worker, an importer and an exporter."""

    def __init__(self, stack, folder, connect):
        self.stack, self.folder, scratch = stack, folder, folder.parent
        self.log, self.orders, self.events = scratch / "log", scratch / "in", scratch / "out"
        self.orders.touch()
        self.start("work", APP, "functions", "--connect", connect)
        for name, *options in (
            ("import", "--from", self.orders, "--format", "functions:order"),
            ("export", "--to", self.events, "--format", "functions:line"),
        ):
            self.start(name, APP, *options, "--connect", connect)
        options = ("--caller", "functions:caller", "--static", "pages")
        self.web = stack.enter_context(web_server(scratch, connect, *options, app=APP, cwd=folder))
        self.fix = stack.enter_context(acceptor(scratch, connect, app=APP, cwd=folder))
        for greeting in ("Running Pack", "Importing from", "Exporting from"):
            self.wait_for(greeting, self.log.read_text)

    def start(self, *arguments):
        start_in(self.stack, self.folder, *arguments)

    def wait_for(self, text, read):
        wait_until(lambda: text in read(), repr(text), self.log.read_text)

    def exported(self):
        return self.events.read_text() if self.events.exists() else ""

    def import_order(self, key):
        with self.orders.open("a") as file:
            print(key, file=file)

    def assert_servers_work(self, key):
        """An order over HTTP also passes the worker and the exporter."""
        fetch(f"http://127.0.0.1:{self.web.port}/ask/Order/{key}/place", b"{}")
        self.wait_for(f"{key} fragile fragile", self.exported)
        with SocketPeer(self.fix.port, name=key.upper()) as member:
            assert member.log_on()[35] == "A"
            member.send("D", "11=a|")
            assert member.next(35, 11) == ("8", "a")


@pytest.mark.long
def test_all_follow_a_leader_to_its_new_address(tmp_path):
    def assert_all_work(key):
        blocking.ask(key, Order.place(), caller="ann")
        assert runner.run(client.query(key, Order.weigh())) == 0
        companions.assert_servers_work(f"{key}-web")
        companions.import_order(f"{key}-import")
        companions.wait_for(f"{key}-import fragile", companions.exported)

    folder = release(tmp_path / "1", "query", "weigh")
    with ExitStack() as stack:
        members = stack.enter_context(cluster(tmp_path, APP, app_directory=str(folder)))
        connect = ",".join(map(address_text, members.addresses))
        companions, runner = (
            Companions(stack, folder, connect),
            stack.enter_context(asyncio.Runner()),
        )
        patience = {"deadline_s": DEADLINE_S, "connect_s": DEADLINE_S}
        blocking = stack.enter_context(BlockingClient.connect(connect, **patience))
        client = runner.run(Client.connect(connect, **patience).__aenter__())
        stack.callback(lambda: runner.run(client.aclose()))
        assert_all_work("before")

        members.stop(moved := members.leader())
        members.assign_ports(moved)
        members.start(moved)
        members.wait_ready()
        members.transfer(moved)
        assert_all_work("after")


@pytest.mark.long
def test_all_outlive_the_folder_of_their_release(tmp_path):
    old, new = release(tmp_path / "1", "query", "weigh"), release(tmp_path / "2", "command", "wrap")
    data = tmp_path / "data"
    with ExitStack() as stack:
        first = stack.enter_context(replica(data, APP, app_directory=str(old)))
        port = first.port
        companions = Companions(stack, old, f"127.0.0.1:{port}")
        companions.start("metrics", "../data", "--port", 0)
        companions.wait_for("/metrics\n", companions.log.read_text)
        (metrics,) = (word for word in companions.log.read_text().split() if "/metrics" in word)
        page = stack.enter_context(console(Path("../data"), old))
        assert "Order.place" in fetch(metrics) and page.indexed()

        shutil.rmtree(old)
        companions.import_order("imported")
        companions.wait_for("imported fragile", companions.exported)
        first.stop()
        stack.enter_context(replica(data, APP, app_directory=str(new), port=port))

        companions.wait_for('failures_total{handler="Order.wrap"} 0.0', lambda: fetch(metrics))
        companions.assert_servers_work("ann")
        with BlockingClient("127.0.0.1", port, deadline_s=DEADLINE_S) as client:
            assert client.ask("ann", Order.wrap()) == 0
            with pytest.raises(UnknownMessage, match=r"active build has no query Order\.weigh"):
                client.query("ann", Order.weigh())
        assert 'calls_total{actor="Order",handler="Order.wrap"' in fetch(metrics)
        companions.wait_for("Order.wrap", lambda: json.dumps(page.api("live")))
        companions.wait_for("wrap", lambda: str(page.api("steps", at=page.indexed()["steps"])))
        orders = page.api("sql", statement='select key from "Order" order by key')
        assert orders["rows"] == [["ann"], ["imported"]]
        with pytest.raises(urllib.error.HTTPError, match="404") as missing:
            fetch(f"http://127.0.0.1:{companions.web.port}/index.html")
        missing.value.close()


@pytest.mark.long
def test_a_replica_and_its_tools_outlive_a_folder_that_links_to_their_data(tmp_path):
    def wait_for(condition, what):
        wait_until(condition, what, (tmp_path / "log").read_text)

    def status():
        return json.loads((data / "replica.json").read_text())

    old, new = release(tmp_path / "1", "query", "weigh"), release(tmp_path / "2", "command", "wrap")
    data, backups = tmp_path / "data", tmp_path / "backups"
    for name, target in (("leftfold-data", data), ("backups", backups)):
        target.mkdir()
        (old / name).symlink_to(target)
    port, metrics_port = free_ports("127.0.0.1", 2)
    with ExitStack() as stack:
        first = start_in(stack, old, "run", APP, "--port", port)
        patience = {"deadline_s": DEADLINE_S, "connect_s": DEADLINE_S}
        client = stack.enter_context(BlockingClient.connect(f"127.0.0.1:{port}", **patience))
        client.ask("ann", Order.place(), caller="ann")
        start_in(stack, old, "metrics", "--port", metrics_port)
        start_in(stack, old, "backup", "leftfold-data", "backups", "--every", "5s")
        top = Terminal("top", "--interval", "0.5", cwd=old)
        stack.callback(top.end)
        stack.callback(top.process.kill)
        wait_for(lambda: "Order.place" in top.frame(), "top shows the first build")
        wait_for(lambda: "/metrics" in (tmp_path / "log").read_text(), "metrics are served")
        wait_for(lambda: list(backups.glob("*.tar")), "a backup")

        shutil.rmtree(old)
        assert leftfold("snapshot", "--dir", data).returncode == 0
        os.kill(status()["pids"]["logic"], signal.SIGKILL)
        wait_for(lambda: (status()["state"], status()["generation"]) == ("ready", 2), "recovery")
        first.terminate()
        assert first.wait(DEADLINE_S) == 0
        stack.enter_context(replica(data, APP, app_directory=str(new), port=port))

        metrics = f"http://127.0.0.1:{metrics_port}/metrics"
        wait_for(lambda: "Order.wrap" in fetch(metrics), "the metrics of the second build")
        assert client.ask("ann", Order.wrap()) == 0
        taken = set(backups.glob("*.tar"))
        wait_for(lambda: "Order.wrap" in top.frame(), "top shows the second build")
        wait_for(lambda: set(backups.glob("*.tar")) - taken, "another backup")
