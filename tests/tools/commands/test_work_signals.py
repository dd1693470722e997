"""Which signals stop `leftfold work`: not those of a function's children, and no duplicates."""

import json
import signal
from types import SimpleNamespace

import pytest
from processes import command
from processes.replica import DEADLINE_S, replica, wait_until
from services.external_services import leftfold

pytestmark = pytest.mark.campaign

APP = """
import multiprocessing, os, time
from leftfold import Actor, App, Effect, command, effect, runs

@effect(lease_s=600, heartbeat_timeout_s=300)
class Call(Effect[None]):
    name: str

class Caller(Actor[str]):
    @command
    def call(self, name: str) -> None:
        self.context.start(Call(name))

app = App(actors=[Caller])

def terminate_children():
    codes = set()
    for _ in range(10):
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(30,))
        child.start()
        child.terminate()
        child.join()
        codes.add(child.exitcode)
    print("children ended with", codes)

async def terminate_children_in_the_loop():
    terminate_children()

def wait():
    print("waiting")
    while not os.path.exists("released"):
        time.sleep(0.01)
    time.sleep(2)  # The watchdog ends a worker sooner than this after a second Ctrl-C.

def hang():
    print("hanging")
    time.sleep(600)

async def hang_in_the_loop():
    hang()

@runs(Call)
def run(call, key):
    return globals()[call.name]()
"""
PATIENT = """
import asyncio
from leftfold.actors.system_messages.system_requests import RenewLeases
from leftfold.runtime.client.service_client import ServiceClient
from leftfold.runtime.worker import held_leases

ask, hand_back, renewed = ServiceClient.ask, held_leases.HeldLeases.hand_back, []

async def ask_and_note(cluster, request):
    reply = await ask(cluster, request)
    if isinstance(request, RenewLeases) and reply.changed:
        renewed.append(len(request.attempts))
    return reply

async def hand_back_after_a_renewal(leases, cluster):
    renewed.clear()
    while not renewed:
        await asyncio.sleep(0.01)
    print(f"renewed {renewed[0]} leases")
    await hand_back(leases, cluster)

ServiceClient.ask, held_leases.HeldLeases.hand_back = ask_and_note, hand_back_after_a_renewal
held_leases.CONNECT_S = held_leases.CONFIRM_S = 600
"""
"""Shows that a worker renews its leases until it hands them back, however slow the machine is."""


@pytest.fixture
def site(tmp_path, request):
    (tmp_path / "callers.py").write_text(APP)
    (tmp_path / "patient.py").write_text(PATIENT)
    with replica(tmp_path / "data", "callers:app", app_directory=str(tmp_path)) as running:
        connect = "--connect", f"127.0.0.1:{running.port}"
        log = tmp_path / "worker.log"

        def call(name):
            arguments = "call", "Caller", "a", "call", f"name={name}", *connect
            assert command.leftfold(*arguments, cwd=tmp_path).returncode == 0

        def wait_for(text, times=1):
            wait_until(lambda: log.read_text().count(text) >= times, text)

        def effects():
            return json.loads(command.leftfold("effects", *connect, "--json").stdout)["effects"]

        options = getattr(request, "param", ())
        with leftfold(log, "work", "callers:app", *options, *connect, cwd=tmp_path) as worker:
            yield SimpleNamespace(worker=worker, call=call, wait_for=wait_for, effects=effects)


def test_a_forked_child_can_be_terminated_and_the_worker_carries_on(site):
    for times, name in enumerate(["terminate_children", "terminate_children_in_the_loop"], 1):
        site.call(name)
        site.wait_for("children ended with", times)
        assert site.worker.log.read_text().count("children ended with {-15}") == times

    assert site.worker.check() and site.worker.stop() == 0


@pytest.mark.long
@pytest.mark.parametrize(
    ("signals", "finished"), [([signal.SIGTERM, signal.SIGHUP], 1), ([signal.SIGINT], 0)]
)
def test_only_ctrl_c_interrupts_a_worker_that_is_stopping(site, tmp_path, signals, finished):
    site.call("wait")
    site.wait_for("waiting")
    site.worker.process.terminate()
    site.wait_for("Waiting for 1 effects")
    for signum in signals:
        site.worker.process.send_signal(signum)
    if finished:
        (tmp_path / "released").touch()

    assert site.worker.process.wait(DEADLINE_S) == 0
    assert f"Effects finished: {finished}." in site.worker.log.read_text()


@pytest.mark.long
@pytest.mark.parametrize("site", [("callers", "patient", "--grace-s", "1")], indirect=True)
def test_a_worker_with_a_blocked_loop_renews_its_leases_and_then_hands_them_back(site):
    for times, name in enumerate(["hang", "hang_in_the_loop"], 1):
        site.call(name)
        site.wait_for("hanging", times)
    site.wait_for("Make blocking calls in a `def` function")
    site.worker.process.terminate()

    assert site.worker.process.wait(DEADLINE_S) == 0
    endings = [(row["attempts"], row["last_error"]) for row in site.effects()]
    assert endings == [(1, "its worker was stopped before the attempt ended")] * 2
    assert "renewed 2 leases" in site.worker.log.read_text()
