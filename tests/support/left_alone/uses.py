"""Uses each party of a deployment once. Each must work at the first try, and exactly once.

A function gets the deployment, and the number of this use.
"""

import json
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from apps.all_parties import Bell, Tally
from fix_engines.peers import SocketPeer
from processes.replica import DEADLINE_S, read_metric, wait_until
from processes.resp_client import encoded

from leftfold import BlockingClient, NoSuchActor
from leftfold.actors.system_messages.system_requests import NO_KEY, ReadOverview
from leftfold.runtime.streams.stream import short_name

USES = []


def use(function):
    USES.append(function)
    return function


def use_all(deployment):
    """Returns what has gone wrong, by party."""
    deployment.uses += 1
    ask(deployment, "door", Bell.ring(deployment.uses))
    with ThreadPoolExecutor(len(USES)) as threads:
        runs = {use.__name__: threads.submit(use, deployment, deployment.uses) for use in USES}
    return {name: repr(run.exception()) for name, run in runs.items() if run.exception()}


def ask(deployment, key, command):
    with BlockingClient.connect(deployment.address("east")) as client:
        client.ask(key, command)


def expect(actual, expected):
    assert actual == expected, f"{actual!r} instead of {expected!r}"


def expect_tally(deployment, key, number, cluster="east"):
    def count():
        with suppress(NoSuchActor):
            return client.query(key, Tally.read())
        return 0

    with BlockingClient.connect(deployment.address(cluster)) as client:
        wait_until(lambda: count() >= number, f"the tally of {key}")
        expect(count(), number)


def fetch(deployment, port, path, body=None):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{deployment.address(port)}{path}", body, DEADLINE_S) as response:
        return response.read().decode()


@use
def asyncio_client(deployment, number):
    expect(deployment.clients.programs["python"].call("asyncio", number), [number, "ann"])


@use
def blocking_client(deployment, number):
    expect(deployment.clients.programs["python"].call("blocking", number), [number, "bob"])


@use
def asyncio_subscriber(deployment, number):
    expect(deployment.clients.programs["python"].call("asyncio_subscriber", number), number)


@use
def blocking_subscriber(deployment, number):
    expect(deployment.clients.programs["python"].call("blocking_subscriber", number), number)


@use
def page_of_a_guest(deployment, number):
    heard = [*range(1, number + 1)]
    expect(deployment.clients.programs["pages"].call("guest", number), [number, "", heard])


@use
def page_with_a_login(deployment, number):
    heard = [*range(1, number + 1)]
    expect(deployment.clients.programs["pages"].call("user", number), [number, "eve", heard])


@use
def http_client(deployment, number):
    expect(json.loads(fetch(deployment, "http", "/ask/Tally/http/add", b"{}")), number)


@use
def fix_member(deployment, number):
    member = SocketPeer(deployment.ports["fix"])
    member.time_s = deployment.clients.time_s
    try:
        logon = member.log_on("141=Y|554=example|")
        expect(logon and logon[35], "A")
        member.send("D", f"11={number}|")
        while (report := member.next(35, 14, 97))[2] == "Y":  # PossResend: it is of an earlier day.
            pass
        expect(report, ("8", str(number), None))
        member.send("5")
        expect(member.next(35), ("5",))
    finally:
        member.close()


@use
def redis_client(deployment, number):
    deployment.redis.send(encoded(b"INCR", b"tally"))
    expect(deployment.redis.socket.recv(100), b":%d\r\n" % number)


@use
def worker(deployment, number):
    ask(deployment, "worker", Tally.add_by_worker())
    expect_tally(deployment, "worker", number)


@use
def exporter(deployment, number):
    """Afterwards, the file is rotated until no event is left."""

    def rung():
        lines = path.read_text().rpartition("\n")[0].splitlines()
        return [json.loads(line)["fields"]["number"] for line in lines if '"Rang"' in line]

    def held_from():
        with BlockingClient.connect(deployment.address("east")) as client:
            return client.query(NO_KEY, ReadOverview()).holds[short_name(str(path))].position[0]

    path = deployment.exported
    wait_until(lambda: path.exists() and number in rung(), "the event is exported")
    expect(rung(), [number])
    # If a file vanishes during a write, the exporter rightly repeats that write.
    index, *_ = json.loads(path.read_text().rpartition("\n")[0].splitlines()[-1])["position"].split(
        "."
    )
    wait_until(lambda: held_from() >= int(index), "the exporter has finished its write")
    deployment.rotate_export()


@use
def importer(deployment, number):
    with deployment.imported.open("a") as file:
        print(json.dumps({"key": "importer", "message": "Tally.add", "fields": {}}), file=file)
    expect_tally(deployment, "importer", number)


@use
def shards(deployment, number):
    ask(deployment, "post", Tally.add_in_west())
    expect_tally(deployment, "post", number, cluster="west")


@use
def learner(deployment, number):
    def applied(replica):
        return read_metric(deployment.servers.directory / replica, "logic", "applied_index")

    index = applied("east")
    wait_until(lambda: applied("learner") >= index, "the learner has caught up")


@use
def backups_and_monitoring(deployment, number):
    """`status` may rightly warn of an old backup until this hour's is taken."""

    def last_backup_s():
        record = deployment.servers.directory / "east/backup.json"
        return record.exists() and json.loads(record.read_text())["last_s"]

    hour_s = deployment.servers.time_s() // 3_600 * 3_600
    wait_until(lambda: (last_backup_s() or 0) >= hour_s, "the hour's backup")
    status = deployment.servers.leftfold("status", "status", "east")
    assert status.process.wait(DEADLINE_S) == 0, status.output()
    assert "leftfold_logic_applied_index" in fetch(deployment, "metrics", "/metrics")
    fetch(deployment, "health", "/readyz")
