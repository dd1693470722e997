"""Message classes are checked when they are defined, and every error suggests a remedy. Also covers
how instances are constructed."""

import copy
import gc
import inspect
import pickle
import subprocess
import sys
import textwrap
import weakref
from typing import Any

import attrs
import msgspec
import pytest

from leftfold.actors import Command, DefinitionError, message
from leftfold.actors.message import message_id
from leftfold.actors.schema.routes import encode_body


@message(id=1)
class Point(Command[None]):
    x: int
    y: int = 2


@attrs.frozen
class Inner:
    names: tuple[str, ...]


@message(id=2)
class Outer:
    inner: Inner | None
    table: dict[int, list[Inner]] = attrs.field(factory=dict[int, list[Inner]])


@attrs.frozen
class Private:
    _secret: int


@attrs.frozen
class Other:
    pass


def test_a_message_is_slotted_and_survives_serialization() -> None:
    outer = Outer(Inner(("a",)), {3: [Inner(())]})

    assert not hasattr(Point(1), "__dict__")
    assert message_id(Point) == 1
    assert msgspec.msgpack.decode(encode_body(outer), type=Outer) == outer


def test_messages_compare_and_hash_by_value() -> None:
    assert Point(1) == Point(1, 2) and hash(Point(1)) == hash(Point(1, 2))
    assert Point(1) != Point(2)


def test_a_field_added_later_takes_its_default() -> None:
    assert msgspec.msgpack.decode(encode_body({"x": 5}), type=Point) == Point(5, 2)


@pytest.mark.parametrize("id", [0, -1, 65_536, True, "1"])
def test_an_id_is_an_integer_from_1_to_65535(id: object) -> None:
    with pytest.raises(DefinitionError, match="integer from 1 to 65535"):
        message(id=id)  # type: ignore[arg-type]


REFUSED = {
    "converter": ("class M:\n    x: int = attrs.field(converter=int)", "convert the value before"),
    "unannotated": ("class M:\n    x = attrs.field()", "no annotation"),
    "constant": ("class M:\n    x = 3", "or ClassVar"),
    "set of floats": ("class M:\n    x: set[float]", "M.x: sets are kept sorted, and a Float"),
    "set of sets": ("class M:\n    x: dict[int, set[frozenset[str]]]", "no reliable order"),
    "set of mutables": ("class M:\n    x: set[Plain]", r"make Plain a @dataclass\(frozen=True\)"),
    "union of arrays": ("class M:\n    x: list[int] | set[int]", "M.x: .*of which one is None"),
    "union with a dict": (
        "class M:\n    x: One | Two | dict[str, int]",
        "M.x: .*put the dict in a class",
    ),
    "union as a key": ("class M:\n    x: dict[One | Two, int]", "M.x: a key cannot be a union"),
    "dataclass as a key": ("class M:\n    x: dict[Plain, int]", "M.x: .*use a tuple"),
    "init": ("class M:\n    x: int = attrs.field(init=False, default=1)", "reset on decoding"),
    "nested cache_hash": ("class M:\n    x: list[Cached]", "cache_hash breaks"),
    "struct": ("class M:\n    x: Packed", "instead of a msgspec.Struct"),
    "attrs twice": ("@attrs.frozen\nclass M:\n    x: int", "remove attrs' decorator"),
    "inherits": ("class M(Base):\n    x: int", "messages do not inherit"),
    "del": ("class M:\n    def __del__(self): ...", "remove it"),
}

PRELUDE = """
import dataclasses, datetime, typing
import attrs, msgspec
from leftfold.actors import message

@attrs.frozen
class One: pass
@attrs.frozen
class Two: pass
@attrs.frozen(cache_hash=True)
class Cached:
    x: int
@dataclasses.dataclass
class Plain:
    x: int
class Packed(msgspec.Struct):
    x: int
@message(id=9)
class Base:
    y: int

@message(id=1)
"""


@pytest.mark.parametrize("case", REFUSED)
def test_what_does_not_survive_encoding_is_refused_with_a_remedy(
    case: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, remedy = REFUSED[case]
    module = type(sys)("refused_messages")
    monkeypatch.setitem(sys.modules, module.__name__, module)

    with pytest.raises(DefinitionError, match=remedy):
        exec(PRELUDE + source, vars(module))  # noqa: S102


@pytest.mark.long
def test_a_class_constant_is_allowed() -> None:
    program = """
    from typing import ClassVar
    from leftfold.actors import message
    @message(id=1)
    class M:
        LIMIT: ClassVar[int] = 3
        x: int = 0
        def twice(self) -> int: return 2 * self.x
        @property
        def half(self) -> int: return self.x // 2
        @classmethod
        def one(cls): return cls(1)
        @staticmethod
        def two(): return 2
    assert M.one().twice() == 2 and M.LIMIT == 3
    """
    subprocess.run([sys.executable, "-c", textwrap.dedent(program)], check=True)


# Construction: positional calls run in C, and all others go through attrs


@message(id=1)
class Moved:
    """A message whose fields are not in alphabetical order."""

    where: str
    by: int
    at: tuple[int, ...] = attrs.field(factory=tuple[int, ...])


@message(id=2)
class Move(Command[Moved]):
    where: str
    by: int = 1


@message(id=3)
class Nothing:
    pass


@message(id=4)
class Named:
    x: int = attrs.field(kw_only=True)


@message(id=5)
class Checked:
    x: int = attrs.field(validator=attrs.validators.gt(0))


@message(id=6)
class Hooked:
    x: int

    def __attrs_post_init__(self) -> None:
        assert self.x


@message(id=7)
class Helped:
    x: int

    def twice(self) -> int:
        return type(self).__name__ == __class__.__name__ and 2 * self.x  # type: ignore[name-defined]


class Namespace:
    @message(id=8)
    class Inside:
        x: int


def test_fields_are_set_by_position_by_name_and_by_default() -> None:
    for moved in (
        Moved("a", 2, (3,)),
        Moved("a", 2, at=(3,)),
        Moved(at=(3,), by=2, where="a"),
        attrs.evolve(Moved("b", 2, (3,)), where="a"),
    ):
        assert (moved.where, moved.by, moved.at) == ("a", 2, (3,))
        assert moved == Moved("a", 2, (3,)) and hash(moved) == hash(Moved("a", 2, (3,)))
    assert Moved("a", 2).at == ()
    assert Move("a") == Move("a", 1) != Move("a", 2)
    assert Nothing() == Nothing()


@pytest.mark.parametrize(
    ("cls", "args", "kwargs", "error"),
    [
        (Moved, (), {}, r"Moved.__init__\(\) missing 2 required positional arguments: 'where'"),
        (Moved, ("a",), {}, r"Moved.__init__\(\) missing 1 required positional argument: 'by'"),
        (Moved, (1, 2, 3, 4), {}, r"Moved.__init__\(\) takes from 3 to 4 positional arguments"),
        (Moved, (1, 2), {"by": 3}, "got multiple values for argument 'by'"),
        (Moved, (1, 2), {"x": 3}, "got an unexpected keyword argument 'x'"),
        (Nothing, (1,), {}, r"Nothing.__init__\(\) takes 1 positional argument but 2 were given"),
        (Named, (1,), {}, "takes 1 positional argument but 2 were given"),
    ],
)
def test_an_invalid_call_raises_the_usual_type_error(
    cls: Any, args: tuple[Any, ...], kwargs: dict[str, Any], error: str
) -> None:
    with pytest.raises(TypeError, match=error):
        cls(*args, **kwargs)


def test_keyword_only_fields_validators_hooks_and_methods_work() -> None:
    assert Named(x=1).x == 1
    with pytest.raises(ValueError, match="must be > 0"):
        Checked(0)
    with pytest.raises(AssertionError):
        Hooked(0)
    assert Helped(2).twice() == 4


def test_signatures_match_the_fields() -> None:
    assert str(inspect.signature(Move)) == "(where: str, by: int = 1) -> None"
    assert [*inspect.signature(Moved).parameters] == ["where", "by", "at"]


def test_messages_can_be_copied_pickled_and_reinitialized() -> None:
    moved = Moved("a", 2, (3,))
    assert copy.copy(moved) == copy.deepcopy(moved) == pickle.loads(pickle.dumps(moved)) == moved
    moved.__init__("b", 3, ())  # type: ignore[misc]
    assert moved == Moved("b", 3)


def test_messages_release_their_fields() -> None:
    class Held:
        pass

    first, second = Held(), Held()
    references = weakref.ref(first), weakref.ref(second)
    cls: Any = Moved
    moved = cls(first, second, ())
    del first
    moved.__init__("b", second, ())
    assert references[0]() is None and references[1]() is second
    del moved, second
    gc.collect()
    assert references[1]() is None


def test_a_nested_class_keeps_its_name() -> None:
    assert Namespace.Inside.__qualname__ == "Namespace.Inside"
    assert pickle.loads(pickle.dumps(Namespace.Inside(1))) == Namespace.Inside(1)


def test_a_missing_decorator_is_reported() -> None:
    class Forgotten(Command[None]):
        x: int

    cls: Any = Forgotten
    with pytest.raises(TypeError, match=r"Forgotten.* is no message yet: put @message"):
        cls(1)


def test_a_missing_decorator_is_reported_before_any_message_is_defined() -> None:
    program = """
    from leftfold.actors.message import Command
    class Forgotten(Command[None]):
        x: int
    try:
        Forgotten(1)
    except TypeError as error:
        assert "put @message" in str(error)
    """
    subprocess.run([sys.executable, "-c", textwrap.dedent(program)], check=True)
