"""One read from the cluster feeds many batches, and none of them skips or repeats an event."""

from leftfold import Actor, App, Folded, command, event
from leftfold.actors.limits import OUTSIDE_BYTES_MAX
from leftfold.actors.protocol.slot_layout import events_of
from leftfold.actors.system_messages.system_requests import ReadEvents
from leftfold.runtime.streams.read_ahead import ReadAhead


@event
class Printed:
    text: str


class Press(Actor[int]):
    @command
    def run(self) -> None:
        self.context.emit(Printed("x" * 1000))


def test_one_read_is_split_into_batches_of_the_usual_size():
    fold = Folded(App(actors=[Press]))
    for _ in range(300):
        fold.ask(0, Press.run())
    run = fold.ask_system(ReadEvents((0, 0, 0), read_ahead=True)).run
    ahead = ReadAhead()
    ahead.fill(run)

    taken = ahead.take_batch()
    assert not ahead.has_events_after(taken[-2].position)
    while ahead.has_events_after(taken[-1].position):
        batch = ahead.take_batch()
        assert sum(len(each.body) for each in batch) <= OUTSIDE_BYTES_MAX
        taken += batch

    assert len(taken) == 300
    assert taken == list(events_of(run))
