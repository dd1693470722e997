"""The supervisor shares its imports with the four processes, and neither side can tell."""

import json
import os
import signal
import subprocess
import sys
from collections import Counter
from contextlib import contextmanager
from pathlib import Path

import pytest

from leftfold.runtime.replica.identity import open_identity
from leftfold.runtime.replica.settings_file import FILE_NAME
from leftfold.runtime.supervisor.status_record import read_status
from leftfold.tools.replicas import shared_interpreter
from leftfold.tools.replicas.status_file import DEFAULT_DIRECTORY

APP = """
import gc, json, locale, os, signal, sys, time
from leftfold import Actor, App

def shown(stream):
    return [repr(stream), stream.errors, stream.seekable(), stream.line_buffering, repr(stream.buffer)]

with open(f"{os.getpid()}.facts", "w") as file:
    facts = {
        "hash": hash("a"),
        "environment": dict(os.environ),
        "zone": time.tzname,
        "encodings": [sys.getfilesystemencoding(), locale.getpreferredencoding()],
        "flags": [repr(sys.flags), sys.dont_write_bytecode, gc.get_threshold(), gc.isenabled()],
        "paths": [sys.path, sys.argv],
        "streams": [shown(stream) for stream in (sys.stdout, sys.stderr, sys.__stdout__)],
        "input": os.readlink("/proc/self/fd/0"),
        "descriptors": len(os.listdir("/proc/self/fd")),
        "signals": [str(signal.getsignal(number))[:20] for number in range(1, 32)],
        "has_cli": "cyclopts" in sys.modules,
        "loaded": [name in sys.modules for name in ("locale", "subprocess", "tomllib")],
    }
    json.dump(facts, file)

class Counter(Actor[str]):
    count: int = 0

app = App(actors=[Counter])
"""
NOTE_IMPORTS = """
import os, sys

def load(spec, original=sys.modules["_frozen_importlib"]._load_unlocked):
    file = os.open("imports", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    os.write(file, f"{spec.name}\\n".encode())
    os.close(file)
    return original(spec)

sys.modules["_frozen_importlib"]._load_unlocked = load
"""
SCRIPT = Path(sys.executable).with_name("leftfold")


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in [name for name in os.environ if name.startswith(shared_interpreter.AT_START)]:
        if name not in shared_interpreter.RESTORABLE:
            monkeypatch.delenv(name)
    monkeypatch.setenv("LC_ALL", "C.UTF-8")
    Path("shop.py").write_text(APP)


@contextmanager
def replica(*flags, **variables):
    """Yields a function that waits until the replica is next ready, and returns its pids."""

    def ready():
        assert any(json.loads(line)["event"] == "ready" for line in process.stdout)
        return read_status(DEFAULT_DIRECTORY)["pids"]

    with (
        open(os.devnull) as inherited,
        subprocess.Popen(
            [SCRIPT, "run", "shop:app", "--port", "0", "--json", *flags],
            stdout=subprocess.PIPE,
            env=os.environ | variables,
            pass_fds=[inherited.fileno()],
        ) as process,
    ):
        try:
            yield ready
        finally:
            process.terminate()
            process.stdout.read()
    assert process.returncode == 0


def facts(pid):
    return json.loads(Path(f"{pid}.facts").read_text())


@pytest.mark.long
def test_an_app_sees_the_same_in_the_early_template_as_in_a_separate_one():
    with replica(TZ="EST5", SHOP_COLOUR="red") as ready:
        first = ready()
        assert Path(f"/proc/{first['supervisor']}/comm").read_text() == "leftfold\n"
        title = Path(f"/proc/{first['logic']}/cmdline").read_text().rstrip("\0")
        assert title == f"leftfold: logic {DEFAULT_DIRECTORY}"
        for name in first.keys() - {"supervisor"}:
            assert b"SHOP_COLOUR" not in Path(f"/proc/{first[name]}/environ").read_bytes()
        os.kill(first["logic"], signal.SIGKILL)
        second = ready()

    early, supervisor = facts(first["logic"]), facts(first["supervisor"])
    assert early == facts(second["logic"]) and not early["has_cli"]
    assert supervisor["hash"] == early["hash"], "they did not share an interpreter"
    assert supervisor["environment"] == {**os.environ, "TZ": "EST5", "SHOP_COLOUR": "red"}
    assert supervisor["zone"] == ["EST", "EST"]


@pytest.mark.long
def test_a_wrong_guess_leaves_the_replica_its_seed_and_no_spare_process():
    """The environment's directory is guessed, but `--alone` ignores it."""
    identity = open_identity(DEFAULT_DIRECTORY, "shop:app")
    with replica("--alone", LEFTFOLD_DIR="other") as ready:
        pids = ready()
        supervisor = pids.pop("supervisor")
        children = Path(f"/proc/{supervisor}/task/{supervisor}/children").read_text().split()
    assert sorted(map(int, children)) == sorted(pids.values())
    assert facts(pids["logic"])["environment"]["PYTHONHASHSEED"] == str(identity.hash_seed)
    assert facts(pids["logic"])["hash"] != facts(supervisor)["hash"]


@pytest.mark.parametrize(
    ("directory", "flags", "variables", "files"),
    [
        (DEFAULT_DIRECTORY, "", {}, {}),
        ("a", "--dir a", {"LEFTFOLD_DIR": "b"}, {}),
        ("a", "--port 1 --dir=a --join b:1", {}, {}),
        ("a", "-d a", {}, {}),
        ("a", "", {"LEFTFOLD_DIR": "a"}, {FILE_NAME: "run.dir = 'b'"}),
        ("a", "", {}, {FILE_NAME: "run.dir = 'a'"}),
        ("etc/a", "--config etc/c.toml", {}, {"etc/c.toml": "run.dir = 'a'"}),
        ("etc/a", "", {"LEFTFOLD_CONFIG": "etc/c.toml"}, {"etc/c.toml": "run.dir = 'a'"}),
    ],
)
def test_the_seed_is_found_wherever_the_directory_is_named(
    directory, flags, variables, files, monkeypatch
):
    identity = open_identity(Path(directory), "shop:app")
    monkeypatch.setattr(sys, "argv", ["leftfold", "run", *flags.split()])
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    for name, text in files.items():
        Path(name).write_text(text)
    assert shared_interpreter._guess_seed() == identity.hash_seed


@pytest.mark.parametrize("flag", ["--cluster", "--join"])
def test_the_seed_of_a_new_member_is_not_guessed(flag, monkeypatch):
    monkeypatch.setattr(sys, "argv", ["leftfold", "run", flag, "a"])
    assert shared_interpreter._guess_seed() is None


@pytest.mark.parametrize(
    ("command", "variable", "expected"),
    [
        ("bin/leftfold run", "PYTHON_VERSION", True),
        ("-P -m leftfold.tools run", "PYTHONPATH", True),
        ("bin/leftfold run", "PYTHONWARNINGS", False),
        ("bin/leftfold run", "LD_PRELOAD", False),
        ("bin/leftfold run --help", "A", False),
        ("-X dev bin/leftfold run", "A", False),
        ("wrapper.py run", "A", False),
    ],
)
def test_only_a_plain_start_of_its_own_program_is_repeated(
    command, variable, expected, monkeypatch
):
    words = command.split()
    monkeypatch.setattr(sys, "orig_argv", ["python", *words])
    monkeypatch.setattr(sys, "argv", words[words.index("run") - 1 :])
    monkeypatch.setenv(variable, "1")
    with open(os.devnull, encoding="utf-8") as stream, monkeypatch.context() as patch:
        for name in ("stdin", "stdout", "stderr"):
            patch.setattr(sys, name, stream)
        assert shared_interpreter._can_start_again() == expected


def test_variables_that_do_not_fit_into_a_pipe_are_kept_by_not_starting_again(monkeypatch):
    for number in range(20):
        monkeypatch.setenv(f"SHOP_{number}", str(number) * 60_000)
    monkeypatch.setattr(os, "execve", lambda *_: pytest.fail("it started again"))
    descriptors = len(os.listdir("/proc/self/fd"))
    shared_interpreter._start_again(1)
    assert len(os.listdir("/proc/self/fd")) <= descriptors


@pytest.mark.parametrize("text", ["[run", "run = 1", "run.dir = 1", "\xff"])
def test_a_mistake_in_the_settings_is_left_to_the_command(text, monkeypatch):
    Path(FILE_NAME).write_text(text, encoding="latin-1")
    monkeypatch.setattr(sys, "argv", ["leftfold", "run"])
    monkeypatch.setattr(shared_interpreter, "_can_start_again", lambda: True)
    monkeypatch.setattr(os, "execve", lambda *_: pytest.fail("it started again"))
    shared_interpreter.share_interpreter()


@pytest.mark.long
def test_a_restart_imports_little_and_nothing_costly_twice(tmp_path):
    Path("site").mkdir()
    Path("site/sitecustomize.py").write_text(NOTE_IMPORTS)
    with replica() as ready:
        ready()
    with replica(PYTHONPATH=str(tmp_path / "site")) as ready:
        ready()
        counts = Counter(Path("imports").read_text().split())

    own = [name for name in counts.elements() if name.startswith("leftfold")]
    # The supervisor and the template import the runtime's modules side by side, after the fork.
    assert len(own) - len({*own}) <= 50
    assert all(counts[name] == 1 for name in own if name.startswith("leftfold.actors"))
    assert [counts[name] for name in ("shop", "attr", "msgspec", "cyclopts")] == [1] * 4
    unneeded = ("ssl", "asyncio", "rich", "tomllib", "cyclopts.completion")
    assert counts.keys().isdisjoint((*unneeded, "leftfold.runtime.client"))
    needed_by_a_rollback = {"strict_judge", "version_9", "screening"}
    assert needed_by_a_rollback <= {name.rpartition(".")[2] for name in own}
