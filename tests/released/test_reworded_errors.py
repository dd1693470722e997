"""An error that cluster version 10 has reworded keeps its old text in an older log."""

import pytest
from attrs import Factory

from leftfold import Actor, App, Folded, Rejected, command, event, query
from leftfold.actors.system_messages.job_requests import StartJob
from leftfold.actors.system_messages.system_requests import NameCluster
from leftfold.testing import CommandFailed


class Lamp(Actor[int]):
    watts: int = 0

    @command
    def light(self) -> None:
        self.watts = 40

    @query
    def flicker(self) -> float:
        return self.context.rng.random()

    @command
    def find_others(self) -> None:
        Lamp.find(key__startswith="1")


@event
class Removed:
    pass


class Room(Actor[int], allow=lambda room: room.members):
    members: list[str] = Factory(list)

    @command(allow="anyone")
    def remove(self) -> None:
        self.context.delete()
        self.context.emit(Removed())


app = App(actors=[Lamp, Room])


def draw_in_a_query(fold):
    fold.query(1, Lamp.flicker())


def find_numbers_by_a_prefix(fold):
    fold.ask(1, Lamp.find_others())


def emit_after_deleting(fold):
    fold.ask(1, Room.remove())


def name_the_cluster_twice(fold):
    fold.ask_system(NameCluster("east"))
    fold.ask_system(NameCluster("west"))


def retry_a_complete_job(fold):
    message_id, body = fold.app.encode(Lamp.light())
    id = fold.ask_system(StartJob(message_id, 0, body)).progress.id
    fold.advance()
    fold.retry_job(id)


def start_an_unreadable_job(fold):
    fold.ask_system(StartJob(fold.app.encode(Lamp.light())[0], 0, b"\xc1"))


@pytest.mark.parametrize(
    ("mistake", "before", "now"),
    [
        (draw_in_a_query, "rng: it must leave no trace", "rng: do that in a command"),
        (find_numbers_by_a_prefix, "has a beginning", "the prefix must have their type"),
        (emit_after_deleting, "to name an audience", "who may receive this event"),
        (name_the_cluster_twice, "it is called east, and not", "this cluster is called east, not"),
        (retry_a_complete_job, "nothing of this job", "this job has nothing to retry"),
        (start_an_unreadable_job, "can take its message", "can take this job's command"),
    ],
)
def test_the_text_depends_on_the_cluster_version(mistake, before, now):
    for rules, text in ((9, before), (10, now)):
        fold = Folded(app, rules=rules)
        fold.ask(1, Lamp.light())
        with pytest.raises((Rejected, CommandFailed), match=text):
            mistake(fold)
