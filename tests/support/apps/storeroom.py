"""An app that gives each part of the console's Live tab something to show."""

from overdue import Mill
from shelves import Shelf

from leftfold import Actor, App, command


class Bell(Actor[str]):
    rings: int = 0

    @command(web=True, allow="anyone")
    def ring(self) -> None:
        self.rings += 1


app = App(actors=[Bell, Mill, Shelf], wait_for_timers_s=0)
