"""Up to cluster version 5 a handler's error is in its reply, so a later argument fails in the old words."""

import pytest

from leftfold import Folded
from leftfold.actors import App, Command, Context, actor, handler, message
from leftfold.actors.testing import CommandFailed


@message(id=1)
class Pay(Command[None]):
    pass


@actor(id=1, key=str)
class Till:
    @handler
    def pay(self, command: Pay, context: Context) -> None:
        context.start(command, key="order-1")


def test_the_key_of_an_effect_is_an_unexpected_argument():
    words = r"TypeError: Context\.start\(\) got an unexpected keyword argument 'key'"
    with pytest.raises(CommandFailed, match=words):
        Folded(App(actors=[Till]), rules=5).ask("a", Pay())
