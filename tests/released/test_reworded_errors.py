"""An error that cluster version 10 has reworded keeps its old text in an older log."""

from dataclasses import dataclass
from datetime import timedelta

import pytest
from attrs import Factory, evolve
from operating import prepare

from leftfold import (
    Actor,
    ActorsError,
    App,
    Folded,
    Rejected,
    command,
    event,
    index,
    query,
    timer,
)
from leftfold.actors.machine.jobs import starting
from leftfold.actors.machine.quarantines import QuarantineRecord
from leftfold.actors.machine_state.pending_effects import PendingEffect
from leftfold.actors.machine_state.state import Quarantine
from leftfold.actors.post import EncodedCommand, Post
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.job_requests import ListJobs, StartJob
from leftfold.actors.system_messages.operator_requests import Attribution, CallAsOperator
from leftfold.actors.system_messages.system_requests import (
    ImportMessage,
    NameCluster,
    RetryDeadLetter,
    RetryDroppedTimers,
    StoredDeadLetters,
)

pytestmark = pytest.mark.filterwarnings("ignore::leftfold.testing.AppWarning")


@dataclass
class Meter:
    readings: int = 0

    def __post_init__(self) -> None:
        self.readings += 1


class Lamp(Actor[int]):
    watts: int = index(0, ordered=True)
    lumens: float = 0.0
    meter: Meter | None = None

    @command
    def light(self) -> None:
        self.watts = 40

    @query
    def flicker(self) -> float:
        return self.context.rng.random()

    @command
    def find_others(self) -> None:
        Lamp.find(key__startswith="1")

    @command
    def find_unknown_brightness(self) -> None:
        self.lumens = float("nan")
        Lamp.find(order_by="lumens")

    @command
    def find_bright(self) -> None:
        Lamp.find(lumens__gt=100.0, order_by="watts", limit=1)

    @command
    def install_meter(self) -> None:
        self.meter = Meter()

    @command
    def tell_watts(self) -> str:
        return self.watts

    @command
    def light_another(self) -> None:
        self.context.ask(Lamp.light())

    @command
    def light_all(self) -> int:
        return self.context.for_each(Lamp.light(), watts=40)

    @command
    def dim_later(self) -> None:
        self.context.set_timer(Lamp.dim(), after=timedelta(seconds=1))

    @timer
    def dim(self) -> None:
        raise Rejected("it has no dimmer")


@event
class Removed:
    pass


class Room(Actor[int], allow=lambda room: room.members):
    members: list[str] = Factory(list)

    @command(allow="anyone")
    def remove(self) -> None:
        self.context.delete()
        self.context.emit(Removed())

    @command(allow="anyone", leaves=True)
    def leave(self) -> None:
        self.members.remove(self.context.caller)


class Socket(Actor[tuple[str, int]]):
    @command
    def plug(self) -> None: ...


app = App(actors=[Lamp, Room, Socket])
ATTRIBUTION = Attribution("call Lamp.light", "ann", "a test")


def encoded(fold, message=None, **changes):
    id, body = fold.app.encode(message or Lamp.light())
    key = fold.app.actor_type(Lamp).encode_key(1)
    return evolve(EncodedCommand("int", key, id, 0, body), **changes)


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


def sort_by_nan(fold):
    fold.ask(1, Lamp.find_unknown_brightness())


def scan_a_range_in_another_order(fold):
    fold.machine.context._scan_max = 4
    for key in range(10):
        fold.ask(key, Lamp.light())
    fold.ask(1, Lamp.find_bright())


def store_an_object_whose_hook_counts(fold):
    fold.ask(1, Lamp.install_meter())


def reply_with_another_type(fold):
    fold.ask(1, Lamp.tell_watts())


def call_without_a_key(fold):
    fold.ask(1, Lamp.light_another())


def leave_a_missing_room(fold):
    fold.ask(1, Room.leave(), caller="ann")


def send_a_malformed_key(fold):
    command = encoded(fold, Socket.plug(), key_type="str", key=b"hall")
    fold.ask_system(CallAsOperator(evolve(ATTRIBUTION, action="call Socket.plug"), "", command))


def send_an_unknown_field(fold):
    post = Post("west", encoded(fold, body=encode_body({"hue": 1})), 1, b"ann")
    fold.ask_system(ImportMessage("in", "", "1", 0, post=post, sender="east"))
    raise Rejected(fold.posts[0].failure)


def send_a_newer_version(fold):
    fold.ask_system(CallAsOperator(ATTRIBUTION, "", encoded(fold, version=1)))


def read_a_retired_version(fold):
    versions = fold.app.route_for(Lamp.light.message).versions
    with fold.machine.turn():
        raise Rejected(evolve(versions, current=2, oldest=1).refusal(0))


def misname_an_action(fold):
    fold.ask_system(CallAsOperator(evolve(ATTRIBUTION, action="nothing"), "", encoded(fold)))


def set_a_value_of_another_type(fold):
    _, correction = prepare(fold, "Lamp", "1", "watts=60")
    (change,) = correction.changes
    fold.ask_system(evolve(correction, changes=[evolve(change, value=encode_body(["sixty"]))]))


def start_a_job_despite_a_debt(fold):
    fold.cancel_job(fold.ask(1, Lamp.light_all()))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(starting, "DEBTS_MAX", 1)
        fold.ask(1, Lamp.light_all())


def filter_a_quarantined_actor(fold):
    fold.ask(2, Lamp.light())
    lamps = fold.app.actor_type(Lamp)
    quarantine = Quarantine(1, 0, "A110", "Lamp.light", "differs")
    record = QuarantineRecord(lamps.id, lamps.encode_key(2), quarantine)
    fold.apply(EntryKind.QUARANTINE, record.encode())
    (job,) = fold.ask_system(ListJobs(id=fold.ask(1, Lamp.light_all()))).rows
    raise Rejected(job.misses[0].reason)


def resume_a_job_of_version_8(fold):
    id = fold.ask(1, Lamp.light_all())
    fold.cancel_job(id)
    fold.advance()
    fold.machine.state.jobs.find(id).unvisited.clear()  # As that version left it.
    fold.resume_job(id)


def app_without_the_timer():
    class Lamp(Actor[int]):
        watts: int = 0
        lumens: float = 0.0
        meter: Meter | None = None

        @command
        def light(self) -> None: ...

    return App(actors=[Lamp, Room, Socket])


def retry_a_timer_whose_method_is_gone(fold):
    fold.ask(1, Lamp.dim_later())
    fold.advance(seconds=2)
    fold.offered.append(app_without_the_timer())
    fold._activate(BuildRecord("1", fold.machine.active_rules.version).encode(), "upgrade")
    (id,) = fold.machine.state.timers.dropped_timers
    fold.ask_system(RetryDroppedTimers(id))


def read_an_effect_that_has_no_method(fold):
    effect = PendingEffect("key", encoded(fold).message_id, 0, b"", 0, 0)
    with fold.machine.turn():
        fold.app.decode_effect(fold.app.actor_type(Lamp).id, effect)


def retry_a_post_after_a_later_one(fold):
    earlier = Post("west", encoded(fold), 1, b"ann", stamp=(0, 1, 0, 0))
    later = evolve(earlier, stamp=(0, 2, 0, 0))
    fold.ask_system(ImportMessage("in", "", "1", 0, unreadable="it is damaged", tracked=True))
    fold.ask_system(ImportMessage("in", "1", "2", 0, post=later, sender="east"))
    streams = fold.machine.state.streams
    series = streams.tracking_of("in").series
    fold.ask_system(StoredDeadLetters("in", series, 1))
    fold.ask_system(RetryDeadLetter("in", series, 1, post=earlier, sender="east"))
    raise Rejected(streams.sources["in"].dead_letters[-1].reason)


@pytest.mark.parametrize(
    ("mistake", "before", "now"),
    [
        (draw_in_a_query, "rng: it must leave no trace", "rng: do that in a command"),
        (find_numbers_by_a_prefix, "has a beginning", "the prefix must have their type"),
        (emit_after_deleting, "to name an audience", "who may receive this event"),
        (name_the_cluster_twice, "it is called east, and not", "this cluster is called east, not"),
        (retry_a_complete_job, "nothing of this job", "this job has nothing to retry"),
        (start_an_unreadable_job, "can take its message", "can take this job's command"),
        (sort_by_nan, "nan has no place in an order", "by lumens, since nan has no order"),
        (scan_a_range_in_another_order, "narrow it, since", "narrow the search"),
        (store_an_object_whose_hook_counts, "that it is decoded", "it runs after every change"),
        (reply_with_another_type, "type that it declares", "does not match the return type"),
        (call_without_a_key, "needs no key, and .* is none", "left out only for a function"),
        (leave_a_missing_room, "no such Room to leave", "this Room does not exist"),
        (send_a_malformed_key, ", and hall is not", ", not hall"),
        (send_an_unknown_field, "no field hue here", "no field hue in the cluster's code"),
        (send_a_newer_version, "has version 0 here", "reads only up to version 0"),
        (read_a_retired_version, "is read from version 1 on", "oldest that the code reads is 1"),
        (misname_an_action, "audit log would not show", "describe itself to the audit log"),
        (set_a_value_of_another_type, "the type of its place", "has the wrong type"),
        (start_a_job_despite_a_debt, "jobs are debts", "jobs have ended with work undone"),
        (filter_a_quarantined_actor, "no retry visits it", "retries skip it"),
        (resume_a_job_of_version_8, "8 has not kept the actors", "this job cannot be resumed"),
        (retry_a_timer_whose_method_is_gone, "can take it", "can take this timer or result"),
        (read_an_effect_that_has_no_method, r"actor type \d+ waits", "Lamp waits .* Lamp.light"),
        (retry_a_post_after_a_later_one, "later post of its sender", "may be a duplicate"),
    ],
)
def test_the_text_depends_on_the_cluster_version(mistake, before, now):
    for rules, text in ((9, before), (10, now)):
        fold = Folded(app, rules=rules)
        fold.ask(1, Lamp.light())
        with pytest.raises((ActorsError, Rejected, TypeError), match=text):
            mistake(fold)
