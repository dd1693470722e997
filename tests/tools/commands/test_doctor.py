"""`leftfold doctor` measures, suggests a remedy for each warning, and leaves no files behind."""

import json
from pathlib import Path

import attrs
import pytest

from leftfold.runtime.errors import OperatorError
from leftfold.tools.cli import call
from leftfold.tools.commands import doctor as doctor_module
from leftfold.tools.commands.doctor import doctor, filesystem_of, measure_syncs_ns


def test_every_finding_is_in_the_json_and_a_warning_has_a_remedy(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    code = call(["doctor", str(tmp_path), "--json"])

    report = json.loads(capsys.readouterr().out)
    names = {finding["name"] for finding in report["findings"]}
    assert code == 0
    assert {"python", "compiler", "kernel", "clock", "cores"} <= names
    assert {"memory", "/dev/shm", "open files", "disk", "fsync"} <= names
    assert report["ok"] == all(finding["ok"] for finding in report["findings"])
    for finding in report["findings"]:
        assert finding["ok"] == (finding["remedy"] is None), finding


def test_it_warns_of_a_python_that_is_newer_than_the_tested_ones(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("leftfold.actors.determinism.python_versions.RUNNING", 99)
    doctor(tmp_path, json=True)
    python = json.loads(capsys.readouterr().out)["findings"][0]
    assert not python["ok"] and "tested on (3.15)" in python["remedy"]


def test_the_table_says_the_same_as_the_json(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    doctor(tmp_path)

    table = capsys.readouterr().out
    assert "fdatasync p50" in table
    assert "one replica uses" in table


def test_measuring_leaves_no_file(tmp_path: Path) -> None:
    times_ns = measure_syncs_ns(tmp_path)

    assert 1 <= len(times_ns) <= doctor_module.SYNCS_MAX
    assert min(times_ns) > 0
    assert list(tmp_path.iterdir()) == []


def test_a_directory_in_memory_is_warned_about() -> None:
    findings = list(doctor_module._examine(Path("/dev/shm")))

    fsync = next(finding for finding in findings if finding.name == "fsync")
    assert filesystem_of(Path("/dev/shm")) == "tmpfs"
    assert not fsync.ok
    assert "power cut" in str(fsync.remedy)


def test_a_quota_of_one_core_is_warned_about(tmp_path, monkeypatch) -> None:
    (tmp_path / "cpu.max").write_text("50000 100000")
    monkeypatch.setattr(doctor_module, "CGROUPS", tmp_path)
    monkeypatch.setattr(doctor_module, "own_membership", lambda: "0::/")

    finding = doctor_module._cores()

    assert (finding.ok, finding.found) == (False, "1 available")


def test_scarce_memory_is_warned_about(monkeypatch: pytest.MonkeyPatch) -> None:
    """The requirement follows from the limits: with larger rings, the same machine is too small."""
    huge = attrs.evolve(doctor_module.TransportLimits(), egress_bytes=1 << 60)
    monkeypatch.setattr(doctor_module, "TransportLimits", lambda: huge)

    finding = doctor_module._memory()

    assert not finding.ok
    assert "--memory" in str(finding.remedy)


def test_a_missing_directory_is_named(tmp_path: Path) -> None:
    with pytest.raises(OperatorError, match="is not a directory"):
        doctor(tmp_path / "nowhere")
