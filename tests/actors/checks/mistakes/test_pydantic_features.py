"""Each feature of pydantic that would hide or change a value, and that leftfold ignores, is refused."""

import pytest
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import DefinitionError, Folded

# ruff: noqa: F811 (tests take that fixture)

APP = """
import pydantic
from pydantic import Field

@{decorator}
class Card:
    number: str
    {feature}

class Account(Actor[str]):
    @command
    def cards{signature}: ...
"""
PYDANTIC = "pydantic.dataclasses.dataclass"
MASK = "\n    def mask(self, value) -> str: ..."
SERIALIZER = "@pydantic.field_serializer('number')" + MASK
EXCLUDED = "pin: Annotated[int, Field(exclude=True)]"


@pytest.mark.parametrize(
    ("decorator", "feature", "named"),
    [
        (PYDANTIC, SERIALIZER, "the serializer mask"),
        (PYDANTIC, "@pydantic.model_serializer(mode='wrap')" + MASK, "the serializer mask"),
        (PYDANTIC, EXCLUDED, "`exclude` of pin"),
        (PYDANTIC, "pin: Annotated[int, Field(alias='PIN')]", "`serialization_alias` of pin"),
        (PYDANTIC, "pin: Annotated[int, pydantic.PlainSerializer(str)]", "PlainSerializer"),
        ("dataclass", EXCLUDED, "`exclude` of pin"),
        ("dataclass", SERIALIZER, "serializer mask"),
    ],
)
def test_a_feature_of_a_reply_is_refused(release, decorator, feature, named):
    source = APP.format(decorator=decorator, feature=feature, signature="(self) -> list[Card]")
    with pytest.raises(DefinitionError, match=f"does not apply .*{named}"):
        release(source)


def test_an_argument_needs_no_serializer(release, recwarn):
    signature = "(self, card: Card) -> None"
    Folded(release(APP.format(decorator=PYDANTIC, feature=SERIALIZER, signature=signature)).app)
    assert not recwarn
