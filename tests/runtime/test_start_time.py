"""Caching attrs-generated methods avoids compiling them again, and never changes their behavior."""

import os
import subprocess
import sys

import pytest

from leftfold.runtime import start_time

OURS = "<attrs generated methods leftfold.Example>"
COUNT = """
import sys
from leftfold.runtime import start_time
start_time.CACHE, sys.dont_write_bytecode = sys.argv[1], False
if sys.argv[1]:
    start_time.shorten_start()
files = []
sys.addaudithook(lambda event, args: event == "compile" and files.append(str(args[1])))
from leftfold.runtime.replica.clock import WallTime
print(WallTime(1, 2), hash(WallTime(1, 2)), sum("WallTime" in file for file in files) > 0)
"""


@pytest.fixture
def cache(tmp_path, monkeypatch):
    monkeypatch.setattr(start_time, "CACHE", str(tmp_path))
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    return tmp_path


def value_of(source, filename=OURS):
    return eval(start_time.compile_once(source, filename, "eval"))


@pytest.mark.campaign
def test_a_second_start_compiles_no_methods_whatever_its_hash_seed(tmp_path):
    def start(cache, seed):
        environment = os.environ | {"PYTHONHASHSEED": seed}
        command = [sys.executable, "-P", "-c", COUNT, cache]
        return subprocess.check_output(command, env=environment, text=True)

    assert start(tmp_path, "1").endswith(" True\n")
    files = set(tmp_path.iterdir())
    assert start(tmp_path, "2") == start("", "2").replace(" True\n", " False\n")
    assert set(tmp_path.iterdir()) == files


@pytest.mark.parametrize("name", [".", "leftfold"])
def test_a_cache_that_others_can_write_or_replace_is_not_used(tmp_path, name):
    tmp_path.chmod(0o777)
    subprocess.check_output([sys.executable, "-P", "-c", COUNT, tmp_path / name])
    assert not list(tmp_path.iterdir())


def test_a_changed_class_and_a_damaged_file_are_compiled_again(cache):
    assert value_of("'old'") == "old"
    (file,) = cache.iterdir()
    whole = file.read_bytes()
    for damaged in (b"", whole[:-3], bytes(len(whole)), whole.replace(b"old", b"odd")):
        file.write_bytes(damaged)
        assert value_of("'old'") == "old"
    assert value_of("'new'") == "new"


def test_two_builds_of_an_app_share_the_methods_of_an_unchanged_class():
    def compiled(source):
        return start_time.compile_once(source, "<attrs generated methods bank.Account>", "eval")

    assert compiled("'old'") is compiled("'old'")
    assert eval(compiled("'new'")) == "new"


def test_nothing_is_written_for_application_classes_or_when_writing_is_impossible(
    cache, monkeypatch
):
    assert value_of("1", "<attrs generated methods bank.Account>") == 1
    with monkeypatch.context() as patch:
        patch.setattr(sys, "dont_write_bytecode", True)
        assert value_of("2") == 2
    monkeypatch.setattr(start_time, "CACHE", str(cache / "missing"))
    assert value_of("3") == 3
    assert not list(cache.iterdir())


@pytest.mark.long
def test_a_file_that_the_application_leaves_open_is_flushed_at_exit(tmp_path):
    source = "out = open('out.txt', 'w')\ndef put(): out.write('hello')\nput()\n"
    (tmp_path / "sink.py").write_text(f"{source}from leftfold.actors.ledger import app\n")
    command = [sys.executable, "-P", "-m", "leftfold.tools", "schema", "check", "sink:app"]
    subprocess.run(command, cwd=tmp_path, capture_output=True, check=False)
    assert (tmp_path / "out.txt").read_text() == "hello"
