"""The shortcuts for common values give what the general code would."""

from hashlib import blake2b
from uuid import UUID

import attrs
import pytest

from leftfold import Actor, App, Folded, command
from leftfold.actors.codec.integers import decoder, encode
from leftfold.actors.context import effect_key
from leftfold.actors.errors import UnreadableVersion
from leftfold.actors.schema.routes import known_fields_only


class Idle(Actor[str]):
    @command
    def wait(self) -> None: ...


@attrs.define
class Required:
    first: int
    second: int


@attrs.define
class Defaulted:
    first: int
    second: int = 0


@pytest.mark.parametrize(
    ("cls", "sent"),
    [(Required, ["first", "second", "third"]), (Defaulted, ["first", "third"])],
)
def test_an_unknown_field_is_refused_whatever_the_number_of_fields(cls, sent):
    decode = known_fields_only(cls, decoder(cls))

    assert decode(encode({"first": 1, "second": 2})) == cls(1, 2)
    with pytest.raises(UnreadableVersion, match="has no field third"):
        decode(encode(dict.fromkeys(sent, 1)))


def test_the_key_of_an_effect_is_the_uuid_of_its_digest():
    state = Folded(App(actors=[Idle])).machine.state
    for origin in range(200):
        digest = blake2b(encode(origin), digest_size=16).digest()
        assert effect_key(state, origin) == str(UUID(bytes=digest, version=4))
