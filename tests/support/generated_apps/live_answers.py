"""Keeps an app's queries open as live queries, and checks after each step that none is stale."""

from harnesses.live_pages import LivePages

from .cases import CONFIDANT
from .findings import expect
from .searches import LOOKUP, SEARCHES

CALLERS = CONFIDANT, "a stranger"


class LiveAnswers:
    """It serves one version of the app."""

    def __init__(self, world):
        self.world = world
        self.pages = LivePages(world.scenario)
        self.actors = set()
        self.machine = world.scenario.machine

    def check(self):
        if self.machine is not self.world.scenario.machine:
            # A replica that restarts ends the web server's connection.
            self.machine = self.world.scenario.machine
            self.pages.live.restart()
        for number, key in self.world.model.state:
            if (number, key) not in self.actors:
                self._watch(number, key)
        self.pages.settle()
        for name, answer in self.pages.truth().items():
            expect("live answer", (name, self.pages.shown[name]), (name, answer))

    def _watch(self, number, key):
        """Each query has a page of its own, so that no other query's round refreshes it."""
        world = self.world
        actor = world.model.actors[number]
        calls = [f"{actor.message_name(f'{field.method}_now')}()" for field in actor.fields]
        if actor.is_plain and all(known != number for known, _ in self.actors):
            calls += [f"{actor.message_name(LOOKUP)}({at})" for at in range(2 * SEARCHES)]
        self.actors.add((number, key))
        for call in calls:
            for caller in CALLERS:
                page = key, call, caller
                self.pages.watch(page, world.python_key(actor, key), world.evaluate(call), caller)
