"""`leftfold fix` as a process, with real replicas and sockets."""

import contextlib
import json
import os
import re
import signal
import socket
import ssl
import time
from decimal import Decimal
from pathlib import Path

import pytest
from campaign_length import in_long
from fix_desk import Member, NewOrder, app
from fix_engines.acceptors import DESK, acceptor
from fix_engines.cases import CASES, DICTIONARY, MEMBER, VENUE, needs_cases, run_case
from fix_engines.peers import SocketPeer
from paths import APPS
from processes.cluster import cluster
from processes.command import leftfold, start
from processes.console_server import console, save_log
from processes.replica import DEADLINE_S, replica, wait_until
from services.certificates import Authority

from leftfold import BlockingClient, Folded
from leftfold.runtime.replica.host_address import address_text
from leftfold.testing import FixMember
from leftfold.tools.metrics.prometheus import Collector
from leftfold.tools.replicas.fix_record import fix_status

pytestmark = pytest.mark.campaign
WAIT_FOR_HEARTBEATS = ("4a_NoDataSentDuringHeartBtInt", "6_SendTestRequest")


@pytest.fixture(scope="module")
def desk(tmp_path_factory):
    """The address of a replica. Each test uses CompIDs of its own."""
    with replica(tmp_path_factory.mktemp("desk") / "data", DESK) as running:
        yield f"127.0.0.1:{running.port}"


def counts(address, member):
    with BlockingClient.connect(address) as client:
        return client.query(member, Member.counts())


@pytest.fixture(scope="module")
def echo(tmp_path_factory):
    directory = tmp_path_factory.mktemp("echo")
    members = directory / "members.toml"
    members.write_text(f'[{MEMBER}]\npassword = ""\nreset-on-logon = true')
    options = ("--comp-id", VENUE, "--members", members, "--dictionary", DICTIONARY)
    with (
        replica(directory / "data", "fix_echo:app") as running,
        acceptor(directory, f"127.0.0.1:{running.port}", *options, app="fix_echo:app") as server,
    ):
        yield server


@needs_cases
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=[pytest.mark.long] * (name in WAIT_FOR_HEARTBEATS))
        for name in CASES
    ],
)
def test_an_acceptance_case_passes_over_a_socket(name, echo):
    run_case(name, lambda: SocketPeer(echo.port))


def test_passwords_are_checked_over_tls_and_reloaded(desk, tmp_path):
    def replace_members(text):
        """Written in place, the file would be empty for a moment."""
        (tmp_path / "next.toml").write_text(text)
        (tmp_path / "next.toml").replace(members)

    authority, members = Authority(tmp_path, "ca"), tmp_path / "members.toml"
    files = authority.issue("venue", "127.0.0.1")
    tls = ssl.create_default_context(cafile=authority.certificate)
    members.write_text('[ANN]\npassword = "hunter2"')
    options = ("--members", members, "--tls-certificate", files.certificate, "--tls-key", files.key)
    with acceptor(tmp_path, desk, *options) as server:
        for name, password in [("ANN", ""), ("ANN", "554=hunter3|"), ("BOB", "554=hunter2|")]:
            with SocketPeer(server.port, tls, name=name) as peer:
                assert peer.log_on(password) is None
        with SocketPeer(server.port, tls, name="ANN") as ann:
            assert ann.log_on("554=hunter2|")[34] == "1"
            ann.send("D", "11=a|")
            assert ann.next(35, 11) == ("8", "a")
            replace_members("[ANN")
            server.wait_for("warning", "stays in use")
            replace_members('[BOB]\npassword = "hunter2"')
            assert ann.next(35, 58) == ("5", "No longer a member")
        with SocketPeer(server.port, tls, name="BOB") as bob:
            assert bob.log_on("554=hunter2|")[35] == "A"
        server.wait_for("warning", "The password of ANN is wrong")
    assert "hunter" not in server.log.read_text()


@pytest.mark.long
def test_a_member_stays_only_while_its_logon_would_be_admitted(desk, tmp_path):
    changes = {
        "EVE": 'password = "hunter3"',
        "FAY": 'certificate = "fay.example"',
        "GUS": 'password = "hunter2"\n["GUS/DESK"]\npassword = "hunter2"',
        "HAL": 'password = "hunter2"\nrate = 100',
    }
    members, changed = tmp_path / "members.toml", tmp_path / "next.toml"
    members.write_text("".join(f'[{name}]\npassword = "hunter2"\n' for name in changes))
    changed.write_text("".join(f"[{name}]\n{table}\n" for name, table in changes.items()))
    with acceptor(tmp_path, desk, "--members", members) as server, contextlib.ExitStack() as stack:
        peers = [stack.enter_context(SocketPeer(server.port, name=name)) for name in changes]
        for peer in peers:
            peer.send("A", "50=DESK|98=0|108=30|554=hunter2|")
            assert peer.next(35, 34) == ("A", "1")

        changed.replace(members)

        *logged_out, staying = peers
        for peer in logged_out:
            assert peer.next(35, 58) == ("5", "The credentials have changed")
        staying.send("D", "11=a|")
        assert staying.next(35, 11) == ("8", "a")
    assert "hunter" not in server.log.read_text()


@pytest.mark.long
def test_a_member_needs_its_own_certificate_and_all_messages_are_logged(desk, tmp_path):
    def tls(name=None):
        context = ssl.create_default_context(cafile=authority.certificate)
        if name:
            files = authority.issue(name, f"{name}.example")
            context.load_cert_chain(files.certificate, files.key)
        return context

    authority, members, logs = (
        Authority(tmp_path, "ca"),
        tmp_path / "members.toml",
        tmp_path / "log",
    )
    files = authority.issue("venue", "127.0.0.1")
    members.write_text('[CAT]\npassword = "hunter2"\ncertificate = "cat.example"')
    options = ("--members", members, "--tls-certificate", files.certificate, "--tls-key", files.key)
    options += ("--tls-client-authority", authority.certificate, "--message-log", logs)
    with acceptor(tmp_path, desk, *options) as server:
        for name in (None, "dog"):
            with (
                contextlib.suppress(OSError),
                SocketPeer(server.port, tls(name), name="CAT") as peer,
            ):
                assert peer.log_on("554=hunter2|") is None
        server.wait_for("warning", "not issued to cat.example")
        with SocketPeer(server.port, tls("cat"), name="CAT") as cat:
            assert cat.log_on("554=hunter2|")[35] == "A"
            cat.write(invalid := cat.message("D", "55=X|"))
            reject = cat.raw()

    lines = [line.split(b" ", 4) for line in next(logs.iterdir()).read_bytes().splitlines()]
    assert [line[1] + line[3] for line in lines] == [b"in-", *[b"inCAT", b"outCAT"] * 2]
    assert [line[4] for line in lines[3:]] == [invalid, reject] and b"554=***" in lines[1][4]


@pytest.mark.long
def test_the_authorities_of_members_are_replaced_without_a_restart(desk, tmp_path):
    def logs_on(issuer):
        context = ssl.create_default_context(cafile=old.certificate)
        own = issuer.issue("owl", "owl.example")
        context.load_cert_chain(own.certificate, own.key)
        with contextlib.suppress(OSError), SocketPeer(server.port, context, name="OWL") as owl:
            return owl.log_on("554=hunter2|") is not None
        return False

    old, new = Authority(tmp_path, "old"), Authority(tmp_path, "new")
    files, members, trusted = old.issue("venue", "127.0.0.1"), tmp_path / "m.toml", tmp_path / "ca"
    members.write_text('[OWL]\npassword = "hunter2"\ncertificate = "owl.example"')
    trusted.write_text(old.certificate.read_text())
    options = ("--members", members, "--tls-certificate", files.certificate, "--tls-key", files.key)
    with acceptor(tmp_path, desk, *options, "--tls-client-authority", trusted) as server:
        assert not logs_on(new)
        trusted.write_text(new.certificate.read_text())
        wait_until(lambda: "Reloaded the authorities" in server.log.read_text(), "the reload")

        assert not logs_on(old)
        assert logs_on(new)


@pytest.mark.long
def test_a_message_log_that_cannot_be_written_stops_no_trading(desk, tmp_path):
    with acceptor(tmp_path, desk, "--message-log", tmp_path / "log") as server:
        (tmp_path / "log").rmdir()
        with SocketPeer(server.port, name="UNLOGGED") as peer:
            peer.log_on()
            server.wait_for("warning", "is losing messages")

            peer.send("D", "11=a|")
            assert peer.next(11) == ("a",)


@pytest.mark.long
def test_an_operator_lists_and_changes_sessions(desk, tmp_path):
    def call(*words):
        result = leftfold("call", "Member", "OPS", *words, "--reason", "asked", "--connect", desk)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def sessions(*options):
        return leftfold("fix", DESK, "--sessions", "--connect", desk, *options, cwd=APPS).stdout

    with acceptor(tmp_path, desk) as server:
        with SocketPeer(server.port, name="OPS") as peer:
            peer.log_on()
            assert re.search(r"^OPS +logged on +2 +2 ", sessions(), re.MULTILINE)
            call("fix_set_numbers", "next_in=7", "next_out=9")
            assert peer.next(35) == ("5",)
        with SocketPeer(server.port, name="OPS", number=7) as peer:
            assert peer.log_on()[34] == "9"
            peer.send("D", "11=a|")
            peer.next()
            call("fix_log_out", "reason=bye")
            assert peer.next(35, 58) == ("5", "bye")
        assert call("fix_reset").strip() == "1"

        (row,) = [
            row for row in json.loads(sessions("--json"))["sessions"] if row["member"] == "OPS"
        ]
        assert (row["next_in"], row["next_out"], row["is_logged_on"]) == (1, 1, False)
        for text in ("to 7 in and 9 out", "logged it out", "may have missed: 1"):
            assert server.wait_for("notice", text)["member"] == "OPS"


@pytest.mark.long
def test_a_low_rate_also_holds_for_messages_that_arrive_together(desk, tmp_path):
    with acceptor(tmp_path, desk, "--rate", 10) as server:
        with SocketPeer(server.port, name="BURST") as peer:
            peer.log_on()
            began_s = time.monotonic()
            peer.write(b"".join(peer.message("D", f"11={id}|") for id in range(20)))

            assert [peer.next(11)[0] for _ in range(20)] == [*map(str, range(20))]
        assert time.monotonic() - began_s > 0.9


@pytest.mark.long
def test_a_dead_acceptor_disconnects_its_members_and_a_live_one_does_not(desk, tmp_path):
    with (
        acceptor(tmp_path, desk, "--grace-s", 3) as live,
        acceptor(tmp_path, desk, "--grace-s", 3) as dying,
        SocketPeer(live.port, name="STAYS") as stays,
        SocketPeer(dying.port, name="GOES") as goes,
    ):
        assert stays.log_on() and goes.log_on()

        dying.kill()

        wait_until(lambda: counts(desk, "GOES")[3] == 1, "cancel on disconnect")
        assert counts(desk, "STAYS")[3] == 0
        live.process.terminate()
        assert stays.next(35, 58) == ("5", "The acceptor is stopping")
        assert counts(desk, "STAYS")[3] == 1


@pytest.mark.long
@pytest.mark.parametrize("process", ["logic", *in_long("journal")])
def test_a_stalled_replica_disconnects_only_the_members_of_a_dead_acceptor(process, tmp_path):
    with replica(tmp_path / "data", DESK) as running:
        address, pid = f"127.0.0.1:{running.port}", running.status()["pids"][process]
        with (
            acceptor(tmp_path, address, "--grace-s", 3) as live,
            acceptor(tmp_path, address, "--grace-s", 3) as dying,
            SocketPeer(live.port, name="STAYS") as stays,
            SocketPeer(dying.port, name="GOES") as goes,
        ):
            assert stays.log_on() and goes.log_on()

            dying.kill()
            os.kill(pid, signal.SIGSTOP)
            time.sleep(6)  # The stall outlasts the grace period.
            os.kill(pid, signal.SIGCONT)

            wait_until(lambda: counts(address, "GOES")[3] == 1, "cancel on disconnect")
            stays.send("D", "11=a|")
            assert stays.next(35, 11) == ("8", "a")


def test_orders_before_a_half_close_are_answered(desk, tmp_path):
    with acceptor(tmp_path, desk) as server, SocketPeer(server.port, name="BRIEF") as peer:
        peer.send("A", "98=0|108=30|")
        peer.write(b"".join(peer.message("D", f"11={id}|55=WRONG|") for id in range(3)))
        peer.send("D", "11=last|")
        peer.socket.shutdown(socket.SHUT_WR)

        assert [peer.next(35)[0] for _ in range(5)] == [*"Ajjj8"] and peer.receive() is None


@pytest.mark.later_cases_long
@pytest.mark.parametrize("others", [0, 2])
def test_an_order_that_outgrows_a_command_is_rejected(desk, tmp_path, others):
    with acceptor(tmp_path, desk) as server, SocketPeer(server.port, name=f"BIG{others}") as peer:
        peer.log_on()
        orders = ["11=big|453=4900|" + "448=ÿ|" * 4_900, *["11=small|"] * others]

        peer.write(b"".join(peer.message("D", order) for order in orders))

        assert peer.next(35, 379) == ("j", "big")
        assert [peer.next(11) for _ in range(others)] == [("small",)] * others


@pytest.mark.long
def test_a_flood_is_slowed_to_the_rate_and_loses_nothing(desk, tmp_path):
    with acceptor(tmp_path, desk, "--rate", 1_000) as server:
        with SocketPeer(server.port, name="FLOOD") as peer:
            peer.log_on()
            began_s = time.monotonic()
            peer.write(b"".join(peer.message("D", f"11={id}|") for id in range(2_500)))

            assert [peer.next(11)[0] for _ in range(2_500)] == [*map(str, range(2_500))]
        assert time.monotonic() - began_s > 1.0  # A second's worth and one read come free.


@pytest.mark.long
def test_a_member_that_does_not_read_is_disconnected_and_others_are_not(desk, tmp_path):
    with (
        acceptor(tmp_path, desk) as server,
        SocketPeer(server.port, name="DEAF") as deaf,
        SocketPeer(server.port, name="KEEN") as keen,
        BlockingClient.connect(desk) as client,
    ):
        assert deaf.log_on() and keen.log_on()

        def is_gone():
            client.ask("DEAF", Member.announce(["x" * 20_000], repeat=20))
            return client.query("DEAF", Member.counts())[3]

        wait_until(is_gone, "the disconnect")

        server.wait_for("logout", "DEAF left: It does not read")
        keen.send("D", "11=a|")
        # If the flood made the acceptor miss events, it has sent heartbeats to check the numbers.
        while (type := keen.next(35)) == ("0",):
            pass
        assert type == ("8",)


def test_strangers_cannot_keep_a_member_out(desk, tmp_path):
    with (
        acceptor(tmp_path, desk, "--connections", 2) as server,
        SocketPeer(server.port) as first,
        SocketPeer(server.port),
        SocketPeer(server.port, name="LATE") as late,
    ):
        assert late.log_on()[35] == "A" and first.receive() is None


@pytest.mark.long
def test_a_change_of_leader_keeps_the_connection_and_every_order(tmp_path):
    with cluster(tmp_path, DESK) as running:
        addresses = ",".join(map(address_text, running.addresses))
        # On a busy machine, finding the new leader may take longer than the default grace period.
        with (
            acceptor(tmp_path, addresses, "--grace-s", 120) as server,
            SocketPeer(server.port) as peer,
        ):
            peer.log_on()
            peer.write(b"".join(peer.message("D", f"11={id}|") for id in range(1_000)))
            first = peer.next(34, 11)

            running.kill(running.leader())
            peer.write(b"".join(peer.message("D", f"11={id}|") for id in range(1_000, 2_000)))

            reports = [first, *(peer.next(34, 11) for _ in range(1_999))]
            assert reports == [(str(id + 2), str(id)) for id in range(2_000)]
            assert counts(addresses, "BANK") == (2_000, 2_000, 1, 0)


@pytest.mark.long
def test_the_console_shows_an_order_as_it_does_any_command(tmp_path):
    fold = Folded(app)
    FixMember(fold, "BANK").send(NewOrder(client_id="a1", price=Decimal("1.0850")))

    with console(save_log(fold, DESK, tmp_path / "data")) as running:
        step = running.indexed(2)["steps"]
        row, explanation = (
            running.api("steps", at=step)["rows"][0],
            running.api("explain", step=step),
        )

    assert row["key"] == "BANK" and row["text"].startswith("Member.order(")
    assert all(word in row["text"] for word in ("client_id", "a1", "EUR/USD"))
    assert [call["name"] for call in explanation["calls"]] == ["Member.order", "Book.take"]


def test_an_app_without_a_session_is_refused():
    result = leftfold("fix", "counting:app", cwd=APPS)

    assert result.returncode == 1 and "0 subclasses of fix.Session" in result.stderr


@pytest.mark.long
@pytest.mark.parametrize("command", [["run"], *in_long(["up", "--replicas=1"])], ids=["run", "up"])
def test_the_fix_section_starts_an_acceptor_that_is_supervised_and_reported(command, tmp_path):
    (tmp_path / "leftfold.toml").write_text('[fix]\nport = 0\ncomp-id = "FX"')
    (tmp_path / "fix_desk.py").write_text((APPS / "fix_desk.py").read_text())
    log, data = tmp_path / "log", tmp_path / ("d" if command == ["run"] else "d/replica-1")
    with log.open("wb") as output, open(os.devnull) as nothing:
        process = start(
            [*command, DESK, "--port=0", "--dir=d"], (nothing, output, output), tmp_path
        )

    def ports():
        assert process.poll() is None, log.read_text()
        return re.findall(r"For FIX on 127\.0\.0\.1:(\d+)\.", log.read_text())

    try:
        (port,) = wait_until(ports, "the acceptor")
        tasks = Path(f"/proc/{process.pid}/task").iterdir()
        for pid in [pid for task in tasks for pid in (task / "children").read_text().split()]:
            if b"\0fix\0" in Path(f"/proc/{pid}/cmdline").read_bytes():
                os.kill(int(pid), signal.SIGKILL)
        wait_until(lambda: ports() == [port, port], "a restart on the same port")
        with SocketPeer(int(port), venue="FX") as peer:
            assert peer.log_on()[49] == "FX"
            wait_until(lambda: (fix_status(data, time.time()) or {}).get("members"), "the record")

            assert f":{port}: 1 member logged on (BANK)" in leftfold("status", data).stdout
            metrics = {family.name: family for family in Collector(data).collect()}
            assert metrics["leftfold_fix_logons"].samples[0].value == 1
    finally:
        process.terminate()
        try:
            process.wait(DEADLINE_S)
        finally:
            process.kill()
    assert json.loads(leftfold("status", data, "--json").stdout)["fix"]["up"] is False
