"""A rejected command or call changes nothing, by whatever route it has written."""
# ruff: noqa: RUF012

import copy
import gc
from dataclasses import dataclass, field
from textwrap import indent

import pytest

from leftfold import Actor, ActorFailed, App, Folded, Rejected, command, query
from leftfold.actors.schema.routes import encode_body
from leftfold.testing import AppWarning


@dataclass
class Profile:
    email: str = "ann@example.com"
    tags: list[str] = field(default_factory=list)


class Guard:
    def __init__(self, numbers):
        self.numbers = numbers

    def __del__(self):
        self.numbers.append(-1)


def best_first(numbers):
    while numbers:
        number = numbers.pop(0)
        try:
            yield number
        finally:
            numbers.insert(0, number)


def fail_with(_local):
    raise KeyError


def method(code):
    names = {}
    exec(f"def method(self):\n{indent(code, ' ')}\n pass", globals(), names)  # noqa: S102
    return names["method"]


class Shelf(Actor[str]):
    numbers: list[int] = [10, 20]
    rows: list[list[int]] = []
    named: dict[str, list[int]] = {}
    profile: Profile = Profile()

    @command
    def run(self, code: str) -> int:
        method(code)(self)
        return 1

    @command
    def attempt(self, code: str) -> None:
        try:
            self.run(f"{code}\nraise Rejected('no')")
        except Rejected:
            pass

    @command
    def divide(self, by: int) -> int:
        dividend = 1
        return dividend // by

    @query
    def look(self, code: str) -> None:
        method(code)(self)

    @query
    def patched(self) -> Profile:
        profile = copy.copy(Profile())
        vars(profile).update(email="new")
        return profile


app = App(actors=[Shelf])
WRITES = [
    "offers = best_first(self.numbers); next(offers)",
    "offers = [enumerate(best_first(self.numbers))]; next(offers[0])",
    "guard = Guard(self.numbers)",
    "guard = Guard(self.numbers); locals()",
    "try: fail_with(Guard(self.numbers))\nexcept KeyError: raise Rejected('no')",
    "vars(self.profile).update(email='nonsense')",
    "self.profile.__dict__['tags'] = ['x']; self.profile.tags.append('y')",
    "self.profile.__dict__ = {'email': '', 'tags': []}",
    "del vars(self.profile)['email']",
]


def shelf_in(**options):
    fold = Folded(app, **options)
    fold.at(Shelf, "s").run("")
    return fold.at(Shelf, "s"), lambda: encode_body(fold.actor(Shelf, "s"))


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize("code", WRITES)
def test_nothing_stays(code, strict):
    shelf, state = shelf_in(strict=strict)
    before = state()
    for send in (shelf.run, shelf.look):
        for error in ("Rejected('no')", "ValueError"):
            try:
                send(f"{code}\nraise {error}")
            except (Rejected, ActorFailed) as failure:
                failure.__cause__ = None
    shelf.attempt(code)

    assert state() == before


def test_version_6_keeps_its_results():
    shelf, state = shelf_in(rules=6, strict=False)
    before = state()
    shelf.attempt(WRITES[0])

    assert state() != before


def test_a_failure_keeps_its_variables_for_the_debugger():
    with pytest.raises(ActorFailed) as failure:
        shelf_in()[0].divide(0)
    entry = failure.value.__cause__.__traceback__
    while entry.tb_next:
        entry = entry.tb_next

    assert entry.tb_frame.f_locals["dividend"] == 1


def test_a_finalizer_in_a_cycle_is_undone_and_reported(request):
    request.addfinalizer(gc.enable)
    gc.disable()  # As on a replica.
    shelf, state = shelf_in()
    before = state()
    with pytest.warns(AppWarning, match="W106"):
        shelf.run("guard = Guard(self.numbers); guard.me = guard")

    assert state() == before


def test_what_is_written_through_vars_is_checked_and_adopted():
    shelf, state = shelf_in(strict=False)
    with pytest.raises(ActorFailed, match=r"profile\.email: 5"):
        shelf.run("vars(self.profile).update(email=5)")
    shelf.run("vars(self.profile).update(tags=('a',))")
    before = state()
    shelf.attempt("self.profile.tags.append('b')")

    assert state() == before


def test_an_answer_that_was_built_with_vars_is_not_rolled_back():
    shelf, _ = shelf_in()
    shelf.run("self.profile = self.patched()")
    shelf.look("assert self.profile.email == 'new'")


class Member(Actor[str]):
    profile: Profile | None = None

    @command
    def save(self, profile: Profile) -> bool:
        was_marked = hasattr(self.profile, "is_marked")
        profile.is_marked = True
        self.profile = profile
        return was_marked


@pytest.mark.filterwarnings("ignore::leftfold.testing.AppWarning")
def test_under_version_6_only_a_new_actor_drops_an_undeclared_attribute_of_an_argument():
    member = Folded(App(actors=[Member]), rules=6, strict=False).at(Member, "a")

    assert [member.save(Profile()) for _ in range(3)] == [False, False, True]


@pytest.mark.parametrize(
    ("code", "inner"),
    [
        ("self.rows = []; self.rows.append([self.run('')])", "rows[0]"),
        ("self.rows = []; self.rows.insert(0, [self.run('') * self.run('')])", "rows[0]"),
        ("self.rows = [[] for _ in range(2000)]; self.rows.append([self.run('')])", "rows[-1]"),
        ("self.named = {}; self.named.setdefault('a', [self.run('')])", "named['a']"),
        ("self.rows = []; add = self.rows.append; self.run(''); self.run(''); add([1])", "rows[0]"),
    ],
)
def test_a_savepoint_covers_what_a_method_adds_across_another(code, inner):
    shelf, _ = shelf_in()
    shelf.run(f"{code}; self.attempt({f'self.{inner}.append(2)'!r}); assert self.{inner} == [1]")
