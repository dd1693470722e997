"""What happens between the commands of a history. None of it may change what the model knows,
except that an upgrade converts the state, and a retry runs a result or a timer again."""

from collections.abc import Callable
from importlib.util import find_spec
from pathlib import Path

from attrs import frozen
from samples.age_keys import new_key

from .cases import FAILOVER
from .programs import Program, leftfold


@frozen
class Interruption:
    happen: Callable
    shares: dict
    """By mode: in what share of the histories it happens."""
    retries: str = ""
    """A route. A rejected call that takes it is drawn for an earlier step."""


INTERRUPTIONS = {}


def interruption(name, *, in_process=0.0, replicas=0.0, retries=""):
    def register(happen):
        shares = {"in-process": in_process, "replicas": replicas}
        INTERRUPTIONS[name] = Interruption(happen, shares, retries)
        return happen

    return register


@interruption("restart from a snapshot", in_process=0.6)
def _restart(world):
    world.scenario.restart()


@interruption("retry a dropped result", in_process=0.4, retries="effect")
def _retry_dropped(world):
    if (number := world.model.retry_dropped(world.model.dropped)) is not None:
        world.retry_dropped(number)


@interruption("retry a dropped timer", in_process=0.4, retries="timer")
def _retry_dropped_timer(world):
    if (number := world.model.retry_dropped(world.model.dropped_timers)) is not None:
        world.retry_dropped_timer(number)


@interruption("retry the given-up effects", in_process=0.6)
def _retry_given_up(world):
    for number, call in reversed([*enumerate(world.model.given_up)]):
        world.retry_given_up(number, call, can_run=world.model.retry_given_up(number))


@interruption("kill -9", replicas=0.4)
def _kill(world):
    """The clients, the web server and the worker stay, and have to reconnect."""
    world.stop_replica(Program.kill)
    world.start_replica()


@interruption(FAILOVER, replicas=0.15)
def _failover(world):
    world.fail_over()


@interruption("snapshot", replicas=0.5)
def _snapshot(world):
    leftfold("snapshot", "--dir", world.directory)
    _note_snapshot(world)


@interruption("backup and restore", replicas=0.25)
def _restore(world):
    """For half of the histories, the backup is encrypted."""
    world.stop_services()
    backup, encryption, decryption = "backup.tar", (), ()
    if len(world.indexes) % 2 and find_spec("pyrage"):
        backup, decryption = "backup.tar.age", ("--identity", "key.txt")
        encryption = "--encrypt-to", new_key(Path("key.txt"))
    leftfold("backup", world.directory, backup, "--from", 1, *encryption)
    world.stop_replica(Program.kill)
    restored, step = Path("restored"), len(world.indexes)
    if any(earlier in ("snapshot", "upgrade") for earlier in world.case.steps[:step]):
        world.first_step = step  # A restored log begins at the newest snapshot.
    leftfold("restore", backup, restored, "--as", "replacement", *decryption)
    world.replace_cluster(restored)
    world.start_replica()


@interruption("upgrade", in_process=0.3, replicas=0.35)
def _upgrade(world):
    world.upgrade()
    world.model.upgrade()
    _note_snapshot(world)


def _note_snapshot(world):
    """A log that begins at a snapshot loses its start when newer ones replace that."""
    if world.first_step:
        world.first_step = len(world.indexes)
