"""The whole deployment of the manual, as its visitors see it during releases and the loss of a machine.

Three machines run the generated units under systemd, with TLS, workers and the guide's JWT login; in
one test also with own routes. nginx stands in front. tests/support/visited_site/ has the visitors, and
what they must see.
"""

import json
import math
import re
import shlex
import shutil
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest
import visited_site
from attrs import define
from campaign_length import SHORT
from documentation.bank_machines import (
    HOSTS,
    install,
    on_each,
    operate,
    print_logs,
    start_proxy,
    write_files_for_a_site,
)
from documentation.browsers_guide import examples
from documentation.deployed_bank import manual
from faults.machines import Machine, machines
from faults.systemd import cgroup_for_machines
from processes.replica import wait_until
from processes.turns import CLUSTER_TURNS
from services.identity_provider import identity_provider
from visited_site.faults import Statement, faults_in
from visited_site.visits import Seen, Visitors

pytestmark = pytest.mark.skipif(
    not all(map(shutil.which, ("nginx", "node"))), reason="needs nginx and Node.js"
)

RELEASES = 3 if SHORT else 20
TIMEOUT = pytest.mark.timeout(600 + 180 * RELEASES)
SETTLING_S_MAX = 150
"""nginx waits for a silent machine until its proxy_read_timeout."""
USERS = "ann", "bob", "eve"
FURTHER_METHODS = "    # Further methods\n"
QUERY = """
    @query(web=True)
    def since_{release}(self) -> int:
        return {release}
"""
WAYS = ["plain", "keyed", "query", "page"]
ROUTES = '[routes]\npaths = ["/routes/"]\napp = "routes:service"\n'
CONNECT = """
import os
from leftfold import {client}

cluster = {client}.connect(
    os.environ["LEFTFOLD_CONNECT"],
    authority=os.environ["LEFTFOLD_TLS_AUTHORITY"],
    token=os.environ["LEFTFOLD_TOKEN"],
)
"""
SERVICE = """
from bank import Account
from fastapi import FastAPI

service = FastAPI()

@service.put("/routes/{reference}")
async def deposit(reference: str) -> int:
    return await cluster.ask("shared", Account.deposit(reference), caller="ann")
"""
SUSPENSIONS = """
    @query
    def is_suspended(self, user: str) -> bool:
        return user == "mallory"
"""
CHECK_OF_SUSPENSION = """\
    if cluster.query("shared", Account.is_suspended(claims["sub"]), caller=claims["sub"]):
        return None
"""


def source_of(release: int) -> str:
    """Every other release adds a query, which makes the pages and the streams start over."""
    source = Path(visited_site.__file__).with_name("bank.py").read_text()
    queries = "".join(QUERY.format(release=each) for each in range(1, release + 1, 2))
    return source.replace("RELEASE = 0", f"RELEASE = {release}").replace(FURTHER_METHODS, queries)


def replaced(source: str, old: str, new: str) -> str:
    assert source.count(old) == 1
    return source.replace(old, new)


def source_with_suspensions() -> str:
    """Release 1. It also gives the deposit a new argument, which no caller passes."""
    source = replaced(source_of(1), "\n\napp = ", f"{SUSPENSIONS}\n\napp = ")
    return replaced(source, "reference: str) -> int", "reference: str, note: str = '') -> int")


def login_with_suspensions(login: str) -> str:
    """It asks the cluster at every request."""
    login = replaced(login, "@remember_login(for_s=60)\n", "")
    login = replaced(login, "    return claims[", f"{CHECK_OF_SUSPENSION}    return claims[")
    return f"{login}from bank import Account\n{CONNECT.format(client='BlockingClient')}"


@define
class Site:
    """The machines that serve, and the visitors."""

    replicas: list[Machine]
    proxy: Machine
    visitors: Visitors
    token: str
    ways: list[str]

    def copy_code(self, **sources: str) -> None:
        """Put these modules into the folder of the next release."""
        for name, source in sources.items():
            save = f"printf %s {shlex.quote(source)} >/opt/bank-next/{name}.py"
            on_each(self.replicas, "mkdir -p /opt/bank-next", save)

    def upgrade(self, options: str) -> str:
        return operate(self.replicas[0], "cd /opt/bank-next", f"leftfold upgrade {options}")

    def restart_replicas(self) -> None:
        on_each(self.replicas, *manual("Restart the replicas"))
        self.upgrade("--wait bank:app")

    def restart_workers_and_routes(self) -> None:
        on_each(self.replicas, *manual("Confirm the release"))
        if "route" in self.ways:
            on_each(self.replicas, "systemctl restart bank-routes")

    def release(self, number: int, **sources: str) -> None:
        """Steps 4 to 6 of "Making a release"."""
        self.copy_code(**sources)
        self.restart_replicas()
        self.restart_workers_and_routes()
        self.wait_until_shown(number)

    def wait_until_shown(self, release: int) -> None:
        """Wait until each page shows an answer of this release."""

        def shown() -> list[int]:
            return [answer[1] for answer in self.visitors.seen().shown.values() if answer]

        wait_until(lambda: shown() == [release] * len(USERS), f"all pages show release {release}")

    def lose_the_leader(self, is_silent: bool) -> None:
        """Kill its machine. A silent one resets no connection, as in a power failure."""
        members = operate(self.replicas[0], "leftfold members")
        (number,) = re.findall(r"^(\d) .*leader", members, re.MULTILINE)
        leader = self.replicas.pop(int(number) - 1)
        if is_silent:
            leader.shell("ip link set eth0 down")
        leader.end()

    def wait_for_service(self) -> None:
        """Wait until calls of every kind have been sent from now on, and answered."""
        now_s = time.time()

        def fewest_answers() -> int:
            recent = (each for each in self.visitors.seen().calls[-500:] if each.sent_s > now_s)
            ways = Counter(each.way for each in recent if not each.failures)
            return min(ways[way] for way in self.ways)

        wait_until(lambda: fewest_answers() >= 10, "the visitors are served")

    def statement(self) -> Statement:
        url = "https://bank.example/query/Account/shared/statement"
        curl = f"curl -sS --cacert /public-ca.pem --oauth2-bearer {self.token} {url}"
        return Statement(**json.loads(self.proxy.shell(curl)))

    def final_faults(self, lost_s: float) -> dict[str, list]:
        """End the visits, and give answers, events and effects the time to arrive."""
        self.visitors.end_schedule()
        deadline_s = time.monotonic() + SETTLING_S_MAX
        while True:
            is_finished = self.visitors.seen().is_finished
            faults = faults_in(self.visitors.seen(), self.statement(), attempts(), lost_s)
            if (is_finished and not faults) or time.monotonic() > deadline_s:
                assert is_finished, "some calls have no outcome"
                return faults
            time.sleep(0.5)


def attempts() -> list[tuple[str, str]]:
    """The reference and the key of each effect that a worker has run."""
    text = "".join(file.read_text() for file in Path().glob("workers/*/receipts"))
    return re.findall(r"(\S+) (\S+)\n", text)


@pytest.fixture
def site(
    processes: int, has_routes: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Site]:
    CLUSTER_TURNS.wait()
    monkeypatch.chdir(tmp_path)
    (login,) = [source for source in examples("python") if source.startswith("# login.py")]
    Path("login.py").write_text(login)
    Path("bank.py").write_text(source_of(0))
    Path("routes.py").write_text(CONNECT.format(client="Client") + SERVICE)
    Path("leftfold.toml").write_text(f'[web]\ncaller = "login:who"\n{ROUTES if has_routes else ""}')
    ways = [*WAYS, "route"] if has_routes else WAYS
    with (
        cgroup_for_machines() as cgroup,
        machines(tmp_path) as world,
        identity_provider(Path("login.py"), host="192.0.2.1") as provider,
    ):
        write_files_for_a_site(f"--processes={processes}")
        replicas = [install(world, cgroup, name) for name in HOSTS]
        try:
            on_each(replicas, *manual("Start the service"), *manual("The worker"))
            on_each(replicas, "systemctl start bank")
            if has_routes:
                for machine in replicas:
                    machine.shell("\n".join(["cd /copied", *manual("Your own routes")]))
            proxy = start_proxy(world)
            tokens = [provider.token(sub=user, exp=time.time() + 86_400) for user in USERS]
            visitors = Visitors.arrive(world, tmp_path / "public/ca.pem", ways, tokens)
            yield Site(replicas, proxy, visitors, tokens[0], ways)
            print(proxy.shell("grep -v 'Connection refused' /log || true"))
        finally:
            print_logs(replicas)


def summary(seen: Seen, lost_s: float) -> str:
    """How many calls were made, how many had a failed attempt, and the longest wait."""
    periods = {
        "during the releases": [each for each in seen.calls if each.ended_s < lost_s],
        "after the loss": [each for each in seen.calls if each.ended_s >= lost_s],
    }
    return "\n".join(
        f"{period}: {len(calls)} calls, {sum(bool(each.failures) for each in calls)} with a failure, "
        f"longest wait {max(each.ended_s - each.sent_s for each in calls):.1f} s"
        for period, calls in periods.items()
    )


@pytest.mark.parametrize("has_routes", [False], ids=["no routes"])
@pytest.mark.parametrize(
    ("releases", "processes", "is_silent"),
    [
        pytest.param(1, 1, False, id="short", marks=[pytest.mark.long, TIMEOUT]),
        pytest.param(RELEASES, 1, True, id="one process", marks=[pytest.mark.long, TIMEOUT]),
        pytest.param(RELEASES, 3, False, id="three processes", marks=[pytest.mark.long, TIMEOUT]),
    ],
)
def test_visitors_lose_nothing_to_releases_or_to_a_lost_machine(
    site: Site, releases: int, is_silent: bool
) -> None:
    site.wait_until_shown(0)
    site.wait_for_service()

    for number in range(1, releases + 1):
        site.release(number, bank=source_of(number))
    site.wait_for_service()
    lost_s = time.time()
    site.lose_the_leader(is_silent)
    site.wait_for_service()

    faults = site.final_faults(lost_s)
    seen = site.visitors.seen()
    print(summary(seen, lost_s))
    print(
        f"{len(attempts()) - len(set(attempts()))} of {len(attempts())} attempts of effects were repetitions"
    )
    assert not faults, {fault: (len(cases), cases[:5]) for fault, cases in faults.items()}
    assert len(seen.events) == 2 * len(USERS)


@pytest.mark.long
@TIMEOUT
@pytest.mark.parametrize(("processes", "has_routes"), [(1, True)], ids=["routes"])
def test_no_request_fails_when_a_new_login_and_a_new_argument_come_and_go(site: Site) -> None:
    old_bank, old_login = source_of(0), Path("login.py").read_text()
    new_bank, new_login = source_with_suspensions(), login_with_suspensions(old_login)
    site.wait_until_shown(0)
    site.wait_for_service()

    site.copy_code(bank=new_bank, login=new_login)
    checked = site.upgrade("--check bank:app --last 0")
    assert "The caller function login:who calls Account.is_suspended, which this" in checked
    site.release(1, bank=new_bank, login=old_login)
    site.release(1, login=new_login)
    site.wait_for_service()

    # "Rolling back", for a caller function that needs the new build.
    site.copy_code(bank=old_bank, login=old_login)
    on_each(site.replicas, "cp -r /opt/bank-next/. /opt/bank")
    site.restart_workers_and_routes()
    site.restart_replicas()
    site.wait_until_shown(0)
    site.wait_for_service()

    # In an emergency, the routes still have the code with the new argument.
    site.release(1, bank=new_bank)
    site.upgrade("--back")
    site.wait_until_shown(0)
    site.wait_for_service()

    faults = site.final_faults(lost_s=math.inf)
    print(f"{len(site.visitors.seen().calls)} calls")
    assert not faults, {fault: (len(cases), cases[:5]) for fault, cases in faults.items()}
