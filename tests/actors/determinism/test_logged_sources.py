"""The log answers the app's calls of the clock and of randomness, and only those that every replica
makes equally often."""

import dataclasses
import functools
import random
import time
import uuid
from datetime import UTC, date, datetime, timedelta
from types import ModuleType
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest

from leftfold import Actor, App, Folded, Rejected, command, query, timer
from leftfold.actors.protocol.rules import SOURCES_LOGGED
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.testing import CommandFailed, UpgradeRefused

IMPORTS = """
import attrs, copy, dataclasses, functools, logging, pydantic, random, secrets, time, uuid
from datetime import UTC, date, datetime
from zoneinfo import ZoneInfo
from leftfold import unchecked
"""
helpers = ModuleType("helpers")


class Desk(Actor[str]):
    readings: list[int] = []  # noqa: RUF012

    @command
    def stamp(self, fails: bool = False) -> int:
        self.readings.append(time.time_ns())
        if fails:
            raise Rejected("no")
        return self.readings[-1]

    @command
    def stamp_after_a_failure(self) -> int:
        try:
            self.stamp(fails=True)
        except Rejected:
            return time.time_ns()
        return 0

    @command
    def ask_twice(self) -> list[int]:
        return [time.time_ns(), self.read(), self.read(), time.time_ns()]

    @command
    def plan(self) -> None:
        self.context.set_timer(Desk.ring(), at=datetime.now(UTC) + timedelta(hours=1))

    @timer
    def ring(self) -> None:
        self.readings.append(time.time_ns())

    @query
    def read(self) -> int:
        return time.time_ns()

    @command
    def work(self) -> str:
        return repr(helpers.work())

    @command
    def work_and_draw(self) -> tuple[int, float, UUID]:
        helpers.work()
        return time.time_ns(), random.random(), uuid.uuid4()

    @command
    def draw_from_context(self) -> str:
        rng = self.context.rng
        return repr((rng.random(), rng.randint(1, 10**30), rng.choice("abc"), self.context.uuid()))

    @query
    def peek(self) -> str:
        return repr(helpers.work())

    @command
    def peek_within(self) -> str:
        return self.peek()


app = App(actors=[Desk])


def desk(work="None", more="", **options):
    vars(helpers).clear()
    vars(helpers)["__name__"] = "helpers"
    exec(f"{IMPORTS}{more}\ndef work(): return {work}", vars(helpers))  # noqa: S102
    fold = Folded(app, **options)
    fold.advance(ns=123)
    return fold, fold.at(Desk, "a")


def floor_ns(fold):
    return fold.time_ns // 1_000 * 1_000


@pytest.mark.parametrize("strict", [False, True])
def test_each_reading_is_later_than_the_last(strict):
    fold, a = desk(strict=strict)
    readings = [a.stamp() for _ in range(3)]
    assert readings == [floor_ns(fold) + step * 1_000 for step in range(3)]
    fold.advance(seconds=1)
    assert a.stamp() == floor_ns(fold)
    fold.check_replay(every=1)


def test_the_commands_of_one_entry_keep_their_order_also_after_a_restore():
    fold, _ = desk()
    callers = [f"user {number}" for number in range(50)]
    for caller in callers:
        fold.at(Desk, "a", caller=caller).work()
    slots = [fold.slot("a", Desk.stamp(), caller) for caller in callers]
    for half in (slots[:25], slots[25:]):
        fold.apply(EntryKind.COMMANDS, b"".join(half))
    readings = fold.actor(Desk, "a").readings
    assert readings == sorted({*readings}) and len(readings) == 50
    fold.check_replay(every=1)


def test_a_reading_that_log_time_has_passed_is_not_stored():
    fold, a = desk()
    a.stamp()
    assert b"reading_ns" in b"".join(fold.machine.snapshot())
    fold.advance(seconds=1)
    a.work()
    assert b"reading_ns" not in b"".join(fold.machine.snapshot())


@pytest.mark.parametrize("strict", [False, True])
def test_a_failure_takes_its_readings_back(strict):
    fold, a = desk(strict=strict)
    with pytest.raises(Rejected):
        a.stamp(fails=True)
    assert a.stamp_after_a_failure() == floor_ns(fold)


def test_a_query_sees_the_last_reading_and_advances_nothing():
    fold, a = desk()
    first = a.ask_twice()[0]
    assert a.ask_twice() == [first + 2_000] * 3 + [first + 3_000]
    assert a.read() == a.read() == first + 3_000
    fold.advance(seconds=5)
    a.work()
    assert a.read() == floor_ns(fold)


def test_a_timer_reads_the_time_of_its_entry():
    fold, a = desk()
    due_ns = floor_ns(fold) + 3_600 * 10**9
    a.plan()
    fold.advance(timedelta(hours=2))
    assert fold.actor(Desk, "a").readings == [due_ns]


OSLO = ZoneInfo("Europe/Oslo")
READINGS = {
    "time.time()": lambda now: now.timestamp(),
    "time.monotonic()": lambda now: now.timestamp(),
    "time.monotonic_ns() // 10**9": lambda now: int(now.timestamp()),
    "datetime.now(UTC)": lambda now: now,
    "datetime.now(tz=ZoneInfo('Europe/Oslo'))": lambda now: now.astimezone(OSLO),
    "datetime.now()": lambda now: now.replace(tzinfo=None),
    "datetime.today()": lambda now: now.replace(tzinfo=None),
    "time.gmtime()[:6], time.localtime(None)[:6]": lambda now: (now.timetuple()[:6],) * 2,
    "time.strftime('%F %T'), time.ctime()": lambda now: (f"{now:%F %T}", now.ctime()),
    "time.strftime('%Y', time.gmtime(0))": lambda _: "1970",
    "date.today()": lambda now: now.date(),
    "type(type('Own', (datetime,), {}).now(UTC)).__name__": lambda _: "Own",
    "[time.time() for _ in 'a'][0]": lambda now: now.timestamp(),
    "max(map(lambda _: time.time(), 'a'))": lambda now: now.timestamp(),
    "functools.singledispatch(lambda _: date.today())(1)": lambda now: now.date(),
}


@pytest.mark.parametrize("work", READINGS)
def test_the_clock_shows_log_time_in_commands_and_queries(work):
    fold, a = desk(work)
    assert a.work() == a.peek() == repr(READINGS[work](fold.now))


def test_random_numbers_are_those_of_the_context():
    work = "random.random(), random.randint(1, 10**30), random.choice('abc'), uuid.uuid4()"
    fold, a = desk(work)
    drawn = a.work()
    assert drawn != a.work()
    fold.check_replay(every=1)
    assert desk()[1].draw_from_context() == drawn


FACTORIES = {
    "dataclass": "@dataclasses.dataclass\nclass Row:\n id: object = dataclasses.field(default_factory=%s)",
    "attrs": "@attrs.define\nclass Row:\n id: object = attrs.field(factory=%s)",
    "pydantic": "class Row(pydantic.BaseModel):\n id: object = pydantic.Field(default_factory=%s)",
}


@pytest.mark.parametrize("factory", ["uuid.uuid4", "datetime.now", "lambda: random.random()"])
@pytest.mark.parametrize("kind", FACTORIES)
def test_default_factories_are_answered(kind, factory):
    fold, a = desk("Row().id != Row().id, Row().id", FACTORIES[kind] % factory)
    assert a.work().startswith("(True, ")
    fold.check_replay()


def test_django_and_dateutil_may_ask_for_the_app():
    settings = pytest.importorskip("django.conf").settings
    if not settings.configured:
        settings.configure(USE_TZ=True)
    more = "from django.utils import timezone\nfrom dateutil import parser"
    fold, a = desk("timezone.now().timestamp(), parser.parse('10:00').date()", more)
    assert a.work() == repr((fold.now.timestamp(), fold.now.date()))


def test_a_function_with_a_tracers_decorator_is_answered():
    metrics = pytest.importorskip("prometheus_client")
    assert metrics.Summary
    more = "import prometheus_client as p\n@p.Summary('s', '', registry=None).time()\ndef now(): return time.time()"
    fold, a = desk("now()", more)
    assert a.work() == repr(fold.now.timestamp())


USE = "(time.time(), random.random(), uuid.uuid4())"
SOME_REPLICAS = {
    "cache": f"@functools.cache\ndef load(): return {USE}",
    "cache around a helper": f"def use(): return {USE}\n@functools.lru_cache\ndef load(): return use()",
    "global": f"t = None\ndef load():\n global t\n if t is None: t = {USE}",
    "dict": f"t = {{}}\ndef load():\n if 1 not in t: t[1] = {USE}",
    "property": f"class T:\n @functools.cached_property\n def p(self): return {USE}\nt = T()\ndef load(): t.p",
    "unchecked": f"t = []\ndef load():\n with unchecked(): t or t.append({USE})",
    "finalizer": f"class T:\n def __del__(self): {USE}\nt = [T()]\ndef load(): t.clear()",
    "logging": f"class T:\n def __str__(self): return str({USE})\nt = [T()]\n"
    "def load(): t and logging.makeLogRecord({'msg': t.pop()}).getMessage()",
}


@pytest.mark.filterwarnings("ignore:W401")
@pytest.mark.parametrize("more", SOME_REPLICAS.values(), ids=SOME_REPLICAS)
def test_a_cold_replica_agrees_with_a_warm_one(more):
    cold, a = desk("load()", more)
    reply = a.work_and_draw()
    warm = Folded(app)
    warm.advance(ns=123)
    assert warm.at(Desk, "a").work_and_draw() == reply
    assert warm.machine.state_digest() == cold.machine.state_digest()


def test_the_arguments_of_a_first_call_decide_nothing():
    _, a = desk(
        "stamp(OUT) > 0", "import io, sys\nOUT = sys.stderr\ndef stamp(out): return time.time()"
    )
    a.stamp()
    a.peek()
    helpers.OUT = helpers.io.StringIO()
    assert a.work() == "True"


def test_a_request_that_lacks_a_drawn_default_is_refused():
    def shop(order):
        class Shop(Actor[str]):
            @command
            def place(self, order: order) -> None: ...

        return Shop

    drawn = ("id", UUID, dataclasses.field(default_factory=uuid.uuid4))
    Older, Newer = (
        dataclasses.make_dataclass("Order", [("n", int), *more]) for more in ([], [drawn])
    )
    OlderShop, Shop = shop(Older), shop(Newer)
    fold = Folded(App(actors=[Shop]))
    fold.at(Shop, "a").place(Newer(1))
    sender = Folded(App(actors=[OlderShop]))
    sender.at(OlderShop, "a").place(Older(1))
    reply = fold.apply(EntryKind.COMMANDS, sender.slot("a", OlderShop.place(Older(1))))
    assert b"whose default would differ on each replica" in reply


def test_an_import_advances_nothing(tmp_path, monkeypatch):
    (tmp_path / "stamped_at_import.py").write_text(f"import random, time, uuid\nX = {USE}")
    monkeypatch.syspath_prepend(tmp_path)
    cold, warm = (desk("__import__('stamped_at_import')")[1].work_and_draw() for _ in range(2))
    assert cold == warm


GENERATOR = "a generator that outlives its commands"
REFUSED = {
    "time.perf_counter()": ("", "the clock"),
    "uuid.uuid7()": ("", r"the clock.*use uuid.uuid4\(\) or context.uuid\(\)"),
    "secrets.token_hex()": ("", "randomness"),
    "random.gauss()": ("", "randomness"),
    "random.seed(1)": ("", "the state of the module `random`"),
    "random.setstate(random.Random(1).getstate())": ("", "the state of the module `random`"),
    "RNG.random()": ("RNG = random.Random(1)", GENERATOR),
    "DICE.roll()": ("class Dice(random.Random):\n def roll(self): return self.randint(1, 6)\nDICE = Dice(1)", GENERATOR),
    "getattr(numpy.random, 'rand')()": ("import numpy", GENERATOR),
    "rng().random()": ("@functools.cache\ndef rng(): return random.Random(5)", GENERATOR),
    "T.get()": ("def load(): return time.time()\nclass T: get = staticmethod(functools.cache(load))", "the clock"),
    "rates()": ("def load(): return time.time()\nrates = functools.cache(load)", "the clock"),
    "Row(1)": ("@attrs.define\nclass Row:\n n: int = attrs.field(validator=lambda row, field, n: time.time())", "the clock"),
}  # fmt: skip


@pytest.mark.parametrize("work", REFUSED)
def test_what_the_log_cannot_answer_fails(work):
    more, cause = REFUSED[work]
    with pytest.raises(CommandFailed, match=f"A110.* uses {cause}"):
        desk(work, more)[1].work()


def test_a_library_gets_no_answer():
    library = {"__name__": "library"}
    source = "import time\nnow = lambda: time.time()\ncall = lambda function: function()"
    exec(compile(source, "/lib/site-packages/library.py", "exec"), library)  # noqa: S102
    for work in ("now()", "call(lambda: time.time())"):
        _, a = desk(work)
        vars(helpers).update(now=library["now"], call=library["call"])
        with pytest.raises(CommandFailed, match="uses the clock"):
            a.work()


@pytest.mark.parametrize(
    "work",
    ["random.Random(1).random()", "RNG.seed(1) or RNG.random()", "copy.deepcopy(RNG).random()"],
)
def test_a_generator_that_the_command_has_seeded_works(work):
    _, a = desk(work, "RNG = random.Random(1)")
    assert a.work() == a.peek_within() == repr(random.Random(1).random())
    helpers.work = helpers.RNG.random
    with pytest.raises(CommandFailed, match=GENERATOR):
        a.work()


def test_numpy_gives_the_same_numbers_once_it_is_watched():
    _, a = desk("numpy.random.seed(1) or float(numpy.random.rand())", "import numpy")
    expected = helpers.numpy.random.RandomState(1).rand()
    assert a.work() == repr(helpers.work()) == repr(expected)
    helpers.numpy.random.set_state(helpers.numpy.random.RandomState(1).get_state())
    assert helpers.numpy.random.rand() == expected


def test_only_a_clients_query_may_draw():
    _, a = desk("random.random()")
    a.work()
    assert a.peek() != a.peek()
    with pytest.raises(CommandFailed, match=r"uses randomness.*without a decorator"):
        a.peek_within()


def test_older_entries_keep_their_outcomes():
    _, a = desk("RNG.random(), random.seed(1)", "RNG = random.Random(1)", rules=SOURCES_LOGGED - 1)
    assert a.work() == repr((random.Random(1).random(), None))
    assert abs(a.read() - time.time_ns()) < 600 * 10**9
    with pytest.raises(CommandFailed, match="uses the clock"):
        a.stamp()


@dataclasses.dataclass
class Offer:
    until: date

    def __post_init__(self):
        if self.until < date.today():
            raise Rejected("too late")


def test_a_hook_gets_no_answer_since_it_runs_again():
    class Shop(Actor[str]):
        offer: Offer | None = None

        @command
        def offer_forever(self) -> None:
            self.offer = Offer(date.max)

    with pytest.raises(CommandFailed, match=r"uses the clock.*default_factory"):
        Folded(App(actors=[Shop])).at(Shop, "a").offer_forever()


def user_class(*, has_id):
    class User(Actor[str], allow=lambda user: ["ann"]):
        name: str = ""
        if has_id:
            id: UUID = dataclasses.field(default_factory=uuid.uuid4)
            joined: datetime = dataclasses.field(
                default_factory=functools.partial(datetime.now, UTC)
            )

        @command
        def rename(self, name: str) -> None:
            self.name = name

    return User


@pytest.mark.parametrize("strict", [False, True])
def test_a_new_actor_draws_its_defaults(strict):
    User = user_class(has_id=True)
    fold = Folded(App(actors=[User]), strict=strict)
    for key in "ab":
        fold.at(User, key, caller="ann").rename(key)
    a, b = (fold.actor(User, key) for key in "ab")
    assert a.id != b.id and fold.now == a.joined < b.joined
    fold.check_replay(every=1)


def test_stored_actors_get_no_drawn_default_from_a_release_or_a_rollback():
    Before, After = user_class(has_id=False), user_class(has_id=True)
    fold = Folded(App(actors=[Before]))
    fold.at(Before, "a", caller="ann").rename("Ann")
    with pytest.raises(UpgradeRefused, match=r"User.id .* would differ on each replica.* None"):
        fold.upgrade(App(actors=[After]))

    fold = Folded(App(actors=[After]))
    fold.at(After, "a", caller="ann").rename("Ann")
    fold.upgrade(App(actors=[Before], removed=["User.id", "User.joined"]))
    with pytest.raises(UpgradeRefused, match="would differ on each replica"):
        fold.roll_back()


def test_a_default_from_a_generator_of_the_app_counts_as_drawn():
    Before = user_class(has_id=False)
    fold = Folded(App(actors=[Before]))
    fold.at(Before, "a", caller="ann").rename("Ann")

    class User(Actor[str], allow=lambda user: ["ann"]):
        name: str = ""
        luck: float = dataclasses.field(default_factory=random.Random(1).random)

        @command
        def rename(self, name: str) -> None: ...

    with pytest.raises(UpgradeRefused, match=r"User.luck .* would differ on each replica"):
        fold.upgrade(App(actors=[User]))
