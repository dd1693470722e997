"""An upcaster that hangs while the replicas prepare for its build has no entry to skip. They stop
preparing by themselves, and the old build goes on serving."""

import pytest
from imported_modules import imports_undone
from processes.cluster import cluster
from processes.replica import wait_until
from samples.app_sources import write

from leftfold import BlockingClient
from leftfold.runtime.builds.load_app import load_app

OLD = """
from leftfold import Actor, App, Fields, command, upcast

class Tally(Actor[int]):
    count: int = 0

    @command
    def fill(self) -> int:
        for key in range(1_200):
            Tally.at(key).count += key
        return self.count

app = App(actors=[Tally])
"""
UPCASTER = """, version=1):
    @upcast(from_version=0)
    @staticmethod
    def converted(fields: Fields) -> Fields:
        while fields["count"] == 777:
            {}
        return fields
"""


def sources(tmp_path, name, loop=None):
    source = OLD if loop is None else OLD.replace("):\n", UPCASTER.format(loop), 1)
    return str(write(tmp_path / name, {"tallies.py": source}))


def stages(running):
    members = running.members(running.leader())["members"]
    return [(member["preparation"] or {}).get("stage") for member in members]


def restart(running, id, directory, **options):
    assert running.stop(id) == 0, running.output()
    running.start(id, app_directory=directory, **options)
    running.wait_ready(id)


@pytest.mark.long
def test_the_old_build_serves_on_and_corrected_code_takes_effect(tmp_path):
    old = sources(tmp_path, "old")
    with imports_undone():
        [fill] = [each for each in load_app("tallies:app", tmp_path / "old").commands.values()]
    with cluster(tmp_path, "tallies:app", app_directory=old) as running:
        first, *others = running.addresses
        with BlockingClient(*first, others=others) as client:
            assert client.ask(1, fill.message()) == 1
            looping = sources(tmp_path, "looping", "pass")
            for id in 1, 2, 3:
                restart(running, id, looping, handler_budget_ms=400)

            wait_until(lambda: stages(running) == ["stopped"] * 3, "a stop", running.output)

            for replica in running.replicas.values():
                assert any("in converted" in each["stack"] for each in replica.events("overrun"))
                assert not replica.events("died")
            assert client.ask(1, fill.message()) == 2
        members = running.members(running.leader())
        assert members["build"] != members["members"][0]["offers"]

        corrected = sources(tmp_path, "corrected", "break")
        for id in 1, 2, 3:
            restart(running, id, corrected)

        def is_active():
            members = running.members(running.leader())
            return members["build"] == members["members"][0]["offers"]

        wait_until(is_active, "the corrected build is active", running.output)
