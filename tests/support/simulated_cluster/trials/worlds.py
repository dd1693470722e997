"""An actor holds a world of undeclared objects, with sharing and cycles, and reads the clock and draws.

The same changes run on a world in plain Python. After each step, every replica that has caught up must
have its values and identities, whether it has run all along, replayed its log, or read a snapshot of its
own or of a peer. Releases, rollbacks, a quarantine and restores come between the commands.
A cached function must see each change of a declared and of an undeclared object. A stored constant
must stay itself and follow each release, a memo must be empty in each command although the leader has
served queries, and a write to any other global must fail on all replicas alike.
"""

from contextlib import suppress
from unittest import mock

from attrs import evolve, frozen
from samples import object_worlds
from samples.world_releases import LAST, has_attributes_of, pictured, source

from leftfold import ActorFailed, Rejected
from leftfold.actors.releases.converting import leftovers, preparation
from leftfold.actors.system_messages.system_requests import ReadyEffects
from leftfold.actors.undeclared.converting import early_copy

from .. import backups
from ..builds import build_of
from ..checks import require
from ..deployment import Deployment
from .trial import Trial

STEPS = 24
HUGE_VALUES = 30
"""So that a world is copied early for a release, and dismantled after it."""
KEY = "world"
PRODUCTION = ""
"""What a worker that serves no copy gives as the copy's id."""
HOST = 'sys.modules["simulated_cluster.interpreter"].host'
ADDITIONS = f"""
import dataclasses, functools, logging, sys, time, uuid
from leftfold import Effect, effect, query

LOG = logging.Logger("worlds")
LOG.addHandler(logging.NullHandler())


@effect
class Announce(Effect[None]): ...


class Stamp:
    def __init__(self, before):
        self.before, self.at_ns, self.id, self.lot = before, time.time_ns(), uuid.uuid4(), random.random()


@dataclasses.dataclass(eq=False)
class Meter:
    count: int = 0


class Gauge:
    count = 0


@functools.cache
def count_of(counter):
    return counter.count


@dataclasses.dataclass(frozen=True)
class Tariff:
    release: int


TARIFFS, MEMO, SEEN = dict(day=Tariff(RELEASE)), dict(), set(range(0, 64, 8))


def remember(seed):
    if MEMO or SEEN != set(range(0, 64, 8)):
        raise SystemError("a change to a module has outlasted its handler")
    MEMO[seed] = seed


class Clerk(Actor[str]):
    last: Stamp | None = None
    kept: list = []
    meter: Meter = dataclasses.field(default_factory=Meter)
    gauge: Gauge = dataclasses.field(default_factory=Gauge)

    @command
    def begin(self) -> None:
        Holder.at(self.key).begin()
        self.context.start(Announce())
        self.kept.append(TARIFFS["day"])

    @query
    def tariff(self, seed: int) -> tuple[int, bool]:
        remember(seed)
        return self.kept[0].release, self.kept[0] is TARIFFS["day"]

    @command
    def spoil(self, seed: int) -> None:
        SEEN.update(range(seed % 64))
        SEEN.remove(8)

    @command
    def change(self, seed: int, ending: str) -> tuple[int, int, str]:
        if "logs" in {HOST}:
            LOG.warning("its record reads the clock, but only on some replicas")
        remember(seed)
        for counter in self.meter, self.gauge:
            counter.count += 1
            if count_of(counter) != counter.count:
                raise SystemError("a cached result has outlasted its command")
        self.last = Stamp(Stamp(self.last))
        holder = Holder.at(self.key)
        holder.around(seed) if ending == "inner failure" else holder.step(seed, ending == "failure")
        return self.last.before.at_ns, self.last.at_ns, f"{{self.last.id}} {{self.last.lot}}"


app = App(
    actors=[Holder, Clerk], name="worlds", scratch=[__name__ + ".MEMO"], follow=[__name__ + ".TARIFFS"]
)
"""
STRAY = f"""
    @command
    def stray(self, seed: int) -> int:
        seed += {HOST}.get("strays", 0)
        scramble(self.world, seed)
        return seed

    @command
    def around("""


def _build(number, release):
    """`release` makes it another build than any before."""
    text = source(number).replace("\n    @command\n    def around(", STRAY)
    text = text.replace('app = App(actors=[Holder], name="worlds")\n', ADDITIONS)
    return build_of(
        text.replace("Tariff(RELEASE)", f"Tariff({release})") + f"\nRELEASE = {release}\n"
    )


@frozen
class Expected:
    """What the cluster must hold. A backup has its own."""

    number: int
    build: object
    seeds: tuple = ()
    """Of the changes that have taken effect."""
    is_copy: bool = False


class Worlds(Trial):
    never_said = ("was ignored", "has stopped preparing")

    def __init__(self, rng):
        super().__init__(rng)
        self.build = _build(0, 0)
        self.expected, self.previous = Expected(0, self.build), None
        self.plain = object_worlds.new_world()
        self.releases = 0
        self.backup = None
        self.last_ns, self.draws = 0, []

    @mock.patch.object(preparation, "HUGE_VALUES", HUGE_VALUES)
    @mock.patch.object(leftovers, "HUGE_VALUES", HUGE_VALUES)
    @mock.patch.object(early_copy, "STEP_ENTRIES", 2)
    def run(self, cluster, weather):
        self.cluster, self.weather = cluster, weather
        self.deployment = Deployment(cluster, weather)
        for replica in [*cluster][::2]:
            replica.host["logs"] = True
        weather.keep_changing()
        self.deployment.ask(KEY, self.build.Clerk.begin())
        steps = {
            self.change: 12,
            self.use_modules: 3,
            self.deployment.restart: 2,
            self.release: 2,
            self.roll_back: 2,
            self.quarantine: 1,
            self.back_up: 1,
            self.restore: 1,
        }
        for step in self.rng.choices([*steps], [*steps.values()], k=STEPS):
            cluster.note(f"the next step is {step.__name__}")
            step()
            self.deployment.pause()
            self.check()
        weather.settle()
        self.deployment.snapshot()
        cluster.converge(*weather.members)
        self.check()
        return self.draws

    def check(self):
        expected, applied = self.expected, self.deployment.current_replica().applied
        wanted = pictured(object_worlds, self.plain)
        for replica in (each for each in self.cluster if each.is_ready and each.applied >= applied):
            world = replica.machine.instance(expected.build.Holder, KEY).world
            is_same = pictured(expected.build, world) == wanted
            require(is_same, f"replica {replica.id} has another world than plain Python")
            has_all = has_attributes_of(expected.number, world)
            require(has_all, f"replica {replica.id} has the attributes of another release")

    def _changed(self, seed):
        object_worlds.scramble(self.plain, seed)
        self.expected = evolve(self.expected, seeds=(*self.expected.seeds, seed))

    # The steps

    def change(self):
        seed = self.rng.getrandbits(30)
        ending = self.rng.choice(("success", "success", "failure", "inner failure"))
        with suppress(Rejected):
            command = self.expected.build.Clerk.change(seed, ending)
            first_ns, second_ns, drawn = self.deployment.ask(KEY, command)
            require(ending != "failure", "a command that fails has a reply")
            require(self.last_ns < first_ns < second_ns, "a reading is not later than the last")
            require(drawn not in self.draws, "a draw has repeated")
            self.last_ns = second_ns
            self.draws.append(drawn)
        if ending != "failure":
            self._changed(seed)

    def use_modules(self):
        build, seed = self.expected.build, self.rng.getrandbits(30)
        with suppress(ActorFailed):
            self.deployment.ask(KEY, build.Clerk.spoil(seed))
            require(False, "a command has changed a global, and has not failed")
        tariff = self.deployment.query(KEY, build.Clerk.tariff(seed))
        require(tariff == (build.RELEASE, True), f"the stored constant gives {tariff}")

    def release(self):
        self._release(meanwhile=self.change)

    def _release(self, meanwhile):
        self.releases += 1
        number = min(self.expected.number + self.rng.randint(1, 2), LAST)
        build = _build(number, self.releases)
        self.deployment.upgrade(build, meanwhile)
        self.previous = self.expected
        self.expected = evolve(self.expected, number=number, build=build)

    def roll_back(self):
        """No build reads what a later upcaster has converted."""
        previous, self.previous = self.previous, None
        if previous and (previous.number == LAST) == (self.expected.number == LAST):
            self.deployment.activate(previous.build, "back", drop_values=True)
            self.expected = evolve(self.expected, number=previous.number, build=previous.build)

    def quarantine(self):
        """One member changes its world in another way. All adopt the one that the client was told of."""
        cluster, weather = self.cluster, self.weather
        weather.settle()
        if len(weather.chaos.voters) == 1:
            return
        weather.stop()
        cluster.converge(*weather.members)
        cluster.checks.compares_digests = False
        stray = cluster[self.rng.choice(sorted(weather.chaos.voters))]
        stray.host["strays"] = 1
        command = self.expected.build.Holder.stray(self.rng.getrandbits(30))
        self._changed(self.deployment.ask(KEY, command))
        members = weather.members
        self.deployment.wait(
            lambda: all(map(_has_adopted, members)),
            "all have adopted one state of the actor",
        )
        cluster.converge(*members)
        cluster.checks.compares_digests = True
        cluster.reached["quarantine"] += 1
        del stray.host["strays"]
        self.check()
        weather.keep_changing()
        self._release(meanwhile=lambda: None)  # Until then, the actor takes no command.

    def back_up(self):
        self.weather.settle()
        self.backup = backups.back_up(self.deployment.current_replica()), self.expected
        self.weather.keep_changing()

    def restore(self):
        """A copy, and whatever is restored from one, offers production's workers nothing."""
        if self.backup is None:
            return
        (backup, expected), self.backup = self.backup, None
        purpose = self.rng.choice(("replacement", "copy"))
        self.deployment.restore(backup, expected.build, purpose)
        is_copy = expected.is_copy or purpose == "copy"
        self.expected, self.previous = evolve(expected, seeds=(), is_copy=is_copy), None
        self.plain, self.last_ns = object_worlds.new_world(), 0
        for seed in expected.seeds:
            self._changed(seed)
        effect = expected.build.app.id_of(expected.build.Announce)
        offered = self.deployment.ask_system(ReadyEffects([effect], 1, copy_id=PRODUCTION)).keys
        require(bool(offered) != is_copy, f"a {purpose} offers {offered}")
        self.cluster.reached["restored copy"] += is_copy


def _has_adopted(replica):
    quarantines = replica.machine.state.quarantined.values() if replica.is_ready else ()
    return any(each.code == "A107" for each in quarantines)
