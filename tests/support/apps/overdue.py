"""An app that plants a backlog of slow timers, with and without a wait for them."""

from datetime import datetime, timedelta
from select import select

from leftfold import Actor, App, command, timer

COUNT, EACH_S = 500, 0.2


class Mill(Actor[str]):
    is_stopped: bool = False

    @command
    def plant(self) -> datetime:
        """Returns when all the timers are due."""
        due = self.context.now + timedelta(milliseconds=100)
        for _ in range(COUNT):
            self.context.set_timer(Mill.glance(), at=due)
            self.context.set_timer(Mill.grind(), at=due)
        return due

    @command
    def stop(self) -> None:
        self.is_stopped = True

    @timer
    def glance(self) -> None:
        pass

    @timer
    def grind(self) -> None:
        if not self.is_stopped:
            select([], [], [], EACH_S)  # Handlers may not call `time.sleep`.


app = App(actors=[Mill], wait_for_timers_s=0)
patient_app = App(actors=[Mill])
impatient_app = App(actors=[Mill], wait_for_timers_s=0.5)
