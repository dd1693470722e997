"""A start imports the app API once, and nothing is imported late in exchange."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from processes.replica import DEADLINE_S

from leftfold import actors
from leftfold.actors.fields.field_rules import check_types
from leftfold.actors.message import is_message
from leftfold.actors.system_messages import (
    access_requests,
    job_requests,
    operator_requests,
    system_requests,
    web_requests,
)
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.replica.identity import (
    BEGUN_NAME,
    load_identity,
    member_identity,
    open_identity,
)
from leftfold.tools.commands import run as run_command

APP = """
import os
from leftfold import *

STEP = setting("step", 1)
COLOUR = os.getenv("SHOP_COLOUR")

class Counter(Actor[str]):
    @command
    def fail(self) -> None:
        raise ValueError

app = App(actors=[Counter])
"""
PROGRAM = """
import atexit, json, sys
atexit.register(lambda: print(json.dumps({"event": "modules", "names": [*sys.modules]})))
from leftfold.tools.__main__ import main
main()
"""
CLIENT = """
import leftfold, shop, sys
with leftfold.BlockingClient.connect(sys.argv[1]) as client:
    client.at(shop.Counter, "a").fail()
"""
FOR_THE_SUPERVISOR = ("_native", "base_error", "errors", "limits", "protocol", "settings")


def python(source, *arguments):
    command = [sys.executable, "-c", source, *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_S, check=False)


def run(*flags, until="ready", **variables):
    """Run a replica up to an event, and stop it. Returns its events, exit code and stderr."""
    arguments = ["run", "shop:app", "--dir", "data", "--port", "0", "--json", *flags]
    events = []
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM, *arguments],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=os.environ | variables,
    ) as process:
        for event in map(json.loads, process.stdout):
            events.append(event)
            if event["event"] == until:
                process.terminate()
            elif event["event"] == "ready":
                python(CLIENT, "{}:{}".format(*event["address"]))
        errors = process.stderr.read()
    return events, process.returncode, errors


@pytest.fixture
def shop(tmp_path, monkeypatch):
    """The source of an app whose replica has run once."""
    monkeypatch.chdir(tmp_path)
    Path("shop.py").write_text(APP)
    assert run()[1] == 0
    return Path("shop.py")


@pytest.mark.long
def test_the_supervisor_of_a_restart_imports_neither_the_app_nor_its_api(shop):
    Path("leftfold.toml").write_text("[app]\nstep = 2\n")
    events, code, _ = run(until="handler_failed", SHOP_COLOUR="red")

    names = events[-1]["names"]
    parts = {name.split(".")[2] for name in names if name.startswith("leftfold.actors.")}
    assert code == 0 and parts <= {*FOR_THE_SUPERVISOR}
    assert {"shop", "leftfold.runtime.logic", "leftfold.runtime.client"}.isdisjoint(names)
    (warning,) = (event["sentence"] for event in events if "SHOP_" in event.get("sentence", ""))
    assert "shop.py:6 reads SHOP_COLOUR from the environment" in warning


@pytest.mark.long
def test_a_restart_refuses_a_wrong_app_or_setting_as_a_first_start_does(shop):
    def refusal():
        events, code, errors = run()
        assert (code, errors) == run("--retry")[1:] and code == 1
        assert not {"ready", "failed"} & {event["event"] for event in events}
        return errors

    Path("leftfold.toml").write_text("[app]\nstpe = 2\n")
    assert (
        'leftfold.toml:2: shop:app has no such setting: it does not call setting("stpe"'
        in refusal()
    )

    Path("leftfold.toml").unlink()
    shop.write_text(APP + "missing\n")
    assert refusal().endswith(f"'missing' is not defined ({shop.absolute()}:14).\n")


def test_a_mistyped_app_does_not_replace_that_of_a_cluster_that_has_not_formed(
    tmp_path, monkeypatch
):
    address, cluster = "127.0.0.1:1", "ab" * 16
    first = member_identity("shop:app", 1, bytes.fromhex(cluster), {1: address}, limits={})
    open_identity(tmp_path, "shop:app", first)
    (tmp_path / BEGUN_NAME).touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(run_command.Supervisor, "run", lambda _: 0)
    corrected = f"1={address}", "2=127.0.0.1:2"

    with pytest.raises(OperatorError, match="There is no module shpo"):
        run_command.run(
            "shpo:app", directory=tmp_path, cluster=cluster, member=corrected, peer_address=address
        )
    assert load_identity(tmp_path).app == "shop:app"


def test_the_table_of_lazy_names_is_complete():
    assert sorted(" ".join(actors._NAMES.values()).split()) == sorted(actors.__all__)


@pytest.mark.long
def test_a_submodule_does_not_hide_the_function_of_its_name():
    source = """
import leftfold.actors.effect, leftfold.actors.message, leftfold.actors as actors
assert "App" in dir(actors) and actors.versions.Fields and not hasattr(actors, "missing")
assert callable(actors.message) and callable(actors.effect) and type(actors) is type(leftfold)
"""
    assert python(source).stderr == ""


@pytest.mark.campaign
def test_an_outdated_extension_is_not_reported_as_a_missing_name():
    source = """
from leftfold.actors import _native
del _native.encode_decimal
try:
    from leftfold import Actor
except ImportError as error:
    print(error)
"""
    assert "_native' has no attribute 'encode_decimal'" in python(source).stdout


@pytest.mark.parametrize(
    "module", [access_requests, job_requests, operator_requests, system_requests, web_requests]
)
def test_system_messages_pass_the_check_that_a_start_skips(module):
    classes = [cls for cls in vars(module).values() if isinstance(cls, type) and is_message(cls)]
    assert classes
    for cls in classes:
        check_types(cls, is_last_try=True)
