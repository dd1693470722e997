"""Other people's FIX engines trade with `leftfold fix`, and their own records are the evidence."""

import contextlib
import json
import shutil
import subprocess
import time
from pathlib import Path

import fix_daily
import pytest
from fix_desk import Member
from fix_engines.acceptors import DESK, RunningAcceptor, acceptor
from fix_engines.quickfix import PASSWORD, Initiator, build_initiator, needs_openssl, needs_quickfix
from paths import APPS, SUPPORT
from processes.cluster import Cluster
from processes.pauses import pause
from processes.replica import DEADLINE_S, replica, wait_until
from services.certificates import Authority

from leftfold import BlockingClient
from leftfold.runtime.replica.host_address import address_text

pytestmark = pytest.mark.campaign


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    return build_initiator(tmp_path_factory.mktemp("quickfix"))


@pytest.fixture
def members(tmp_path):
    (tmp_path / "members.toml").write_text(f'[BANK]\npassword = "{PASSWORD}"')
    return "--members", tmp_path / "members.toml"


def assert_each_counts_once(initiator: Initiator, addresses: str, count: int) -> None:
    initiator.wait_for("report", count)
    initiator.log_out()
    ids, executions, numbers = zip(*initiator.records("report"), strict=True)

    assert [*ids] == [id for (id,) in initiator.records("order")] == [*map(str, range(count))]
    assert [int(execution.partition("-")[2]) for execution in executions] == [*range(1, count + 1)]
    assert [*map(int, numbers)] == sorted({*map(int, numbers)})
    assert not initiator.records("problem")
    with BlockingClient.connect(addresses) as client:
        assert client.query("BANK", Member.counts())[:2] == (count, count)


@pytest.mark.long
@needs_quickfix
def test_quickfix_trades_with_the_settings_of_the_guide_and_fails_over(program, members, tmp_path):
    with contextlib.ExitStack() as stack:
        address = f"127.0.0.1:{stack.enter_context(replica(tmp_path / 'data', DESK)).port}"
        servers = [stack.enter_context(acceptor(tmp_path, address, *members)) for _ in range(2)]
        initiator = stack.enter_context(Initiator(program, tmp_path, [s.port for s in servers]))
        initiator.wait_for("logon", 1)
        initiator.send(300)
        initiator.wait_for("report", 50)

        pause(servers[0].process.pid)  # So some orders are certain to be lost.
        initiator.send(50)
        initiator.wait_for("order", 350)
        servers[0].kill()
        initiator.send(50)

        assert_each_counts_once(initiator, address, 400)
        assert len(initiator.records("logon")) == 2 and initiator.records("resend")


@pytest.mark.long
@needs_quickfix
@needs_openssl
def test_quickfix_trades_over_tls_through_a_change_of_leader(members, tmp_path):
    program, authority = build_initiator(tmp_path, tls=True), Authority(tmp_path, "ca")
    files = authority.issue("venue", "127.0.0.1")
    options = "--tls-certificate", files.certificate, "--tls-key", files.key, "--grace-s", 120
    trust = {"CertificationAuthoritiesFile": authority.certificate, "CertificateVerifyLevel": 1}
    cluster = Cluster(tmp_path, DESK)
    addresses = ",".join(map(address_text, cluster.addresses))
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.end)
        cluster.start_all()
        port = stack.enter_context(acceptor(tmp_path, addresses, *members, *options)).port
        initiator = stack.enter_context(Initiator(program, tmp_path, [port, port], **trust))
        initiator.wait_for("logon", 1)
        initiator.send(1_000)
        initiator.wait_for("report", 100)

        cluster.kill(cluster.leader())
        initiator.send(500)

        assert_each_counts_once(initiator, addresses, 1_500)
        assert len(initiator.records("logon")) == 1


def release(directory: Path, number: int) -> Path:
    """A folder with a build of the app whose ExecIDs begin with this number."""
    folder = directory / f"release-{number}"
    folder.mkdir()
    source = (APPS / "fix_desk.py").read_text()
    (folder / "fix_desk.py").write_text(source.replace("RELEASE = 1", f"RELEASE = {number}"))
    return folder


@needs_quickfix
@pytest.mark.long
@pytest.mark.timeout(900)
def test_quickfix_trades_through_twenty_kills_and_a_rolling_upgrade(program, members, tmp_path):
    orders, kills, code = 20_000, 20, release(tmp_path, 1)
    share = orders // (kills + 5)
    cluster = Cluster(tmp_path, DESK, app_directory=str(code))
    addresses, sent = ",".join(map(address_text, cluster.addresses)), 0

    def start_acceptor(port: int = 0) -> RunningAcceptor:
        server = RunningAcceptor(tmp_path, addresses, *members, port=port, cwd=code)
        stack.callback(server.kill)
        return server

    def trade() -> None:
        """Returns while most of these orders are still to come."""
        nonlocal sent
        initiator.wait_for("report", sent)
        initiator.send(share)
        initiator.wait_for("report", sent + share // 8)
        sent += share

    with contextlib.ExitStack() as stack:
        stack.callback(cluster.end)
        cluster.start_all()
        servers = [start_acceptor(), start_acceptor()]
        initiator = stack.enter_context(Initiator(program, tmp_path, [s.port for s in servers]))
        initiator.wait_for("logon", 1)
        for kill in range(kills):
            trade()
            if kill % 2:
                (at,) = [at for at in (0, 1) if servers[at].events("logon")]
                servers[at].kill()
                servers[at] = start_acceptor(servers[at].port)
            else:
                cluster.kill(leader := cluster.leader())
                cluster.start(leader)
                cluster.wait_ready(leader)
        initiator.wait_for("report", sent)
        assert len(initiator.records("logon")) == 1 + kills // 2, "a leader's death was noticed"

        code = release(tmp_path, 2)
        for id in (1, 2, 3):
            trade()
            assert cluster.stop(id) == 0
            cluster.start(id, app_directory=str(code))
            cluster.wait_ready(id)
        wait_until(
            lambda: (status := cluster.status(3))["build"] == status["offers"], "the upgrade"
        )
        for at in (0, 1):
            trade()
            servers[at].stop()
            servers[at] = start_acceptor(servers[at].port)

        assert_each_counts_once(initiator, addresses, orders)
        assert {record[1][0] for record in initiator.records("report")} == {"1", "2"}
        assert initiator.records("gap") and initiator.records("resend")
        cluster.agree()


@needs_quickfix
@pytest.mark.long
@pytest.mark.timeout(900)
def test_quickfix_trades_through_ten_ends_of_day(program, members, tmp_path):
    """Its own reset and the death of the leader each come this many seconds after our end of day."""
    day_s, code = 20, release(tmp_path, 1)
    resets_s = [-5, 5, -1, 1, 0, -3, 3, -0.1, 0.1, 5]
    kills_s = [-5.2, -0.2, None, 0.01, -0.5, 7, None, -1, 6.1, None]
    source = (APPS / "fix_daily.py").read_text().replace("DAY_S = 0", f"DAY_S = {day_s}")
    (code / "fix_daily.py").write_text(source)
    cluster = Cluster(tmp_path, "fix_daily:app", app_directory=str(code))
    addresses = ",".join(map(address_text, cluster.addresses))
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.end)
        cluster.start_all()
        options = {"app": "fix_daily:app", "cwd": code}
        server = acceptor(tmp_path, addresses, *members, "--grace-s", 60, **options)
        port = stack.enter_context(server).port
        first = int(time.time() + 10) // day_s + 1
        ends = [day * day_s for day in range(first, first + len(resets_s))]
        times = [*map(sum, zip(ends, resets_s, strict=True)), ends[-1] + 9]
        initiator = stack.enter_context(Initiator(program, tmp_path, [port, port], times))
        for end, kill_s in zip(ends, kills_s, strict=True):
            if kill_s is not None:
                leader = cluster.leader()
                time.sleep(max(0, end + kill_s - time.time()))
                cluster.kill(leader)
                cluster.start(leader)
                cluster.wait_ready(leader)
        time.sleep(max(0, times[-1] + 1 - time.time()))

        def executions() -> set[tuple[str, str]]:
            reports = [*initiator.records("report"), *initiator.records("again")]
            return {(id, execution) for id, execution, _ in reports}

        orders = [id for (id,) in initiator.records("order")]
        wait_until(lambda: len(executions()) >= len(orders), "a report for each order")
        assert sorted(id for id, _ in executions()) == sorted(orders)
        unmarked = [id for id, _, _ in initiator.records("report")]
        assert len(unmarked) == len({*unmarked}) and initiator.records("again")
        assert len(initiator.records("reset")) == 10 and not initiator.records("problem")
        with BlockingClient.connect(addresses) as client:
            taken, days = client.query("BANK", fix_daily.Member.summary())
        assert taken == orders and days >= 10
        print(f"{len(orders)} orders, {len(initiator.records('again'))} possible resends")


@pytest.mark.long
def test_jspurefix_logs_on_and_trades(members, tmp_path):
    if not shutil.which("npm"):
        pytest.skip("needs npm")
    install = ("npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "jspurefix@5.11.4")
    (tmp_path / "package.json").write_text("{}")
    installed = subprocess.run(install, cwd=tmp_path, capture_output=True, text=True, check=False)
    if installed.returncode:
        pytest.skip(f"needs the npm registry: {installed.stderr[-200:]}")
    script = shutil.copy(SUPPORT / "fix_engines/jspurefix.cjs", tmp_path)
    with (
        replica(tmp_path / "data", DESK) as running,
        acceptor(tmp_path, f"127.0.0.1:{running.port}", *members) as server,
    ):
        command = ("node", script, str(server.port), PASSWORD, "20")
        output = subprocess.check_output(command, cwd=tmp_path, timeout=DEADLINE_S)

        reports = json.loads(output)
        assert reports == [[str(id), f"1-{id + 1}", 1.085] for id in range(20)]
        server.wait_for("logout", "BANK left: It logged out")
