"""The release scripts, against stand-ins for engines that are newer than those of the container rig."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from services import docker_stand_in, kubectl_stand_in
from services.kubectl_stand_in import BROKEN

from leftfold.tools.cli import call

pytestmark = pytest.mark.campaign


@pytest.fixture(autouse=True)
def stand_ins(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, module in (("docker", docker_stand_in), ("kubectl", kubectl_stand_in)):
        Path(name).write_text(f'#!/bin/sh\nexec {sys.executable} -IS {module.__file__} "$@"')
        Path(name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("STAND_IN", str(tmp_path / "state.json"))


def release(state, *arguments, **changes):
    """Run the script, and update the state."""
    Path("state.json").write_text(json.dumps(state | changes))
    done = subprocess.run(["d/release.sh", *arguments], capture_output=True, text=True, check=False)
    state |= json.loads(Path("state.json").read_text())
    return done


@pytest.mark.long
def test_a_second_release_of_the_same_code_keeps_the_image_for_a_rollback():
    assert (
        call(["deploy", "--backup=beside-data", "compose", "bank:app", "--no-worker", "--to", "d"])
        == 0
    )
    state = {"tags": {}, "builds": 0, "containers": dict.fromkeys(docker_stand_in.REPLICAS, "1/0")}

    for arguments in ((), (), ("bank:previous",)):
        done = release(state, *arguments, code="2")
        assert done.returncode == 0, done.stderr

    assert set(state["containers"].values()) == {"1/0"}


@pytest.fixture
def pods():
    assert (
        call(
            ["deploy", "--backup=beside-data", "kubernetes", "bank:app", "--no-worker", "--to", "d"]
        )
        == 0
    )
    objects = yaml.safe_load_all(Path("d/kubernetes.yaml").read_text())
    (spec,) = (each["spec"] for each in objects if each["kind"] == "StatefulSet")
    return {
        "declared_strategy": spec["updateStrategy"],
        "pods": {f"bank-{number}": "1" for number in range(3)},
        "current": "1",
        "away": None,
    }


def images(state):
    return list(state["pods"].values())


@pytest.mark.long
def test_a_broken_image_reaches_one_pod_even_if_the_others_lose_their_quorum(pods):
    assert "bank-2 is not ready" in release(pods, image=BROKEN).stderr
    assert pods["strategy"] == pods["declared_strategy"]

    assert "Several pods are not ready" in release(pods, away="bank-1").stderr
    assert images(pods) == ["1", "1", BROKEN]

    assert release(pods, image="2", away=None).returncode == 0
    assert images(pods) == ["2"] * 3 and pods["current"] == "2"


def test_pods_that_all_need_the_release_get_it_by_force(pods):
    pods["pods"] = dict.fromkeys(pods["pods"], BROKEN)

    assert release(pods, "--force", image="2").returncode == 0

    assert images(pods) == ["2"] * 3


@pytest.mark.long
def test_a_container_of_a_worker_or_of_routes_gets_only_an_active_build():
    assert (
        call(["deploy", "--backup=beside-data", "compose", "bank:app", "--no-worker", "--to", "d"])
        == 0
    )
    containers = dict.fromkeys([*docker_stand_in.REPLICAS, "worker", "routes-1"], "1/0")
    state = {"tags": {}, "builds": 0, "containers": containers}

    assert release(state, code="2", is_refused=True).returncode == 1
    assert state["containers"]["worker"] == state["containers"]["routes-1"] == "1/0"

    assert release(state, code="3", is_refused=False).returncode == 0
    assert state["containers"]["worker"] == state["containers"]["routes-1"] == "3/2"


@pytest.mark.long
def test_a_pod_of_a_worker_or_of_routes_gets_only_an_active_build(pods):
    assert release(pods, image="2", worker="1", routes="1", is_refused=True).returncode == 1
    assert (images(pods), pods["worker"], pods["routes"]) == (["2"] * 3, "1", "1")

    assert release(pods, is_refused=False).returncode == 0
    assert pods["worker"] == pods["routes"] == "2"
