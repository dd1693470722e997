"""What a web server's own list does to the events of a class that emits or borrows a listed one."""

import sys
from types import ModuleType

import pytest

from leftfold import Folded
from leftfold.actors.machine.requests.web_rules import access_rules
from leftfold.runtime.web.access.policy import Policy
from leftfold.runtime.web.access.principal import Principal
from leftfold.runtime.web.messages.exposure import Exposure

SOURCE = """
from leftfold import Actor, App, command, event

@event(needs_key=True)
class Paid:
    cents: int

@event(web=True, needs_key=True)
class Posted:
    text: str

class Till(Actor[str], allow="users", emits=[Paid]):
    @command
    def pay(self) -> None: ...

class Board(Actor[str], allow={readers!r}, emits={emitted}):
    @command
    def post(self) -> None: ...

app = App(actors=[Till, Board], web={listed})
"""


@pytest.fixture(params=["[Posted]", "[Posted, Paid]"], ids=["borrowed", "named"])
def policy(request, monkeypatch):
    """A release has opened the boards to guests."""

    def app_with(readers, listed):
        monkeypatch.setitem(sys.modules, "boards", module := ModuleType("boards"))
        source = SOURCE.format(readers=readers, listed=listed, emitted=request.param)
        exec(source, vars(module))  # noqa: S102
        return Folded(module.app).app

    own, active = app_with("users", "[Paid]"), app_with("anyone", "[]")
    return Policy.of(Exposure(own), access_rules(active), has_own_list=True)


@pytest.mark.parametrize(
    ("names", "is_for_guests"),
    [(("Board", "Posted"), True), (("Board", "Paid"), False), (("Till", "Paid"), False)],
)
def test_only_the_listed_event_stays_closed_to_guests(policy, names, is_for_guests):
    event = policy.exposure.events[names]
    assert policy.check_subscription(Principal("ann"), *event, b"k") is None
    assert (policy.check_subscription(Principal(""), *event, b"k") is None) == is_for_guests
