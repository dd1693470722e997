"""What reruns a live query, who shares a run, and that a page's answers always agree."""
# ruff: noqa: RUF012

from random import Random

import pytest
from harnesses.live_pages import LivePages

from leftfold import Actor, App, Folded, Index, command, index, query
from leftfold.actors.machine.recording import change_log, read_log
from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.web.live import live_queries

USERS = ("eve", "", "ann", "bob")
LOOKUPS = {
    "newest": lambda: Note.find(room="a", order_by="-rank", limit=2),
    "oldest": lambda: Note.find(room="a", order_by="rank", limit=2),
    "next page": lambda: Note.find(room="a", order_by="rank", limit=2, after=(20, 2)),
    "by value": lambda: Note.find(room="b", limit=1),
    "filtered": lambda: Note.find(room="a", text="x", order_by="rank", limit=1),
    "two indexes": lambda: Note.find(room="a", likes__gte=1, order_by="-likes", limit=2),
    "two rooms": lambda: Note.find(room__in=["a", "c"], rank__lt=30),
    "mixed order": lambda: Note.find(order_by=["room", "-rank"], limit=3),
    "by keys": lambda: Note.find(key__in=[1, 9]),
    "scan": lambda: Note.find(text="x"),
    "all": lambda: Note.all(),
    "count": lambda: [Note.count(room="a", rank__gte=30)],
    "count of all": lambda: [Note.count()],
}


class Note(Actor[int], indexes=[Index("room", "rank")]):
    room: str = ""
    rank: int = 0
    likes: int = index(0, ordered=True)
    text: str = ""

    @command
    def put(self, room: str, rank: int, text: str = "", likes: int = 0) -> None:
        self.room, self.rank, self.text, self.likes = room, rank, text, likes

    @command
    def edit(self, text: str) -> None:
        self.text = text

    @command
    def remove(self) -> None:
        self.context.delete()


class Team(Actor[str], allow=lambda team: {team.context.caller} - set(team.banned)):
    banned: list[str] = []

    @command(allow="anyone")
    def ban(self, names: list[str]) -> None:
        self.banned = names

    @query
    def look(self, name: str) -> str:
        return repr([(getattr(each, "key", 0), each) for each in LOOKUPS[name]()])

    @query(allow=lambda team: [name for name in USERS if name not in team.banned])
    def listed(self) -> int:
        return 1

    @query(allow=lambda team: [] if team.context.caller in team.banned else USERS)
    def misleading(self) -> int:
        """For a caller whom it admits, its guard also names those whom it refuses."""
        return 1

    @query
    def greeting(self) -> str:
        """It reads the caller only in some states, and through another actor."""
        return str([note.context.caller for note in Note.find(room="b", limit=1)])


app = App(actors=[Note, Team])


@pytest.fixture
def pages():
    fold = Folded(app, strict=False)
    fold.at(Team, "t").ban(["eve"])
    for key in range(1, 6):
        fold.at(Note, key).put("a", 10 * key)
    return LivePages(fold)


@pytest.mark.parametrize(
    ("name", "key", "change", "runs"),
    [
        ("newest", 9, Note.put("b", 60), 0),
        ("newest", 9, Note.put("a", 39), 0),
        ("newest", 3, Note.edit("x"), 0),
        ("newest", 9, Note.put("a", 40), 1),
        ("newest", 1, Note.put("a", 60), 1),
        ("newest", 4, Note.edit("x"), 1),
        ("oldest", 9, Note.put("a", 20), 0),
        ("oldest", 0, Note.put("a", 20), 1),
        ("next page", 1, Note.remove(), 0),
        ("next page", 5, Note.remove(), 0),
        ("next page", 4, Note.remove(), 1),
        ("by value", 9, Note.put("bb", 1), 0),
        ("by value", 9, Note.put("b", 1), 1),
        ("filtered", 3, Note.edit("x"), 1),
        ("by keys", 8, Note.edit("x"), 0),
        ("by keys", 9, Note.edit("x"), 1),
        ("count", 2, Note.remove(), 0),
        ("count", 3, Note.remove(), 1),
        ("count", 3, Note.put("b", 30), 1),
    ],
)
def test_only_a_change_within_the_range_reruns_a_lookup(pages, name, key, change, runs):
    pages.watch("page", "t", Team.look(name), "ann")
    pages.settle()
    pages.fold.ask(key, change)

    assert pages.settle() == runs
    assert pages.shown == pages.truth()


@pytest.mark.parametrize("asked", [Team.look("newest"), Team.listed(), Team.misleading()])
def test_callers_share_a_run_and_each_passes_the_guard(pages, asked):
    names = [pages.watch(user, "t", asked, user) for user in USERS]

    def admitted():
        assert (pages.settle(), pages.shown) == (1, pages.truth())
        return [name[0] for name in names if pages.shown[name][0] == Status.OK]

    assert admitted() == ["ann", "bob"]
    pages.fold.at(Team, "t").ban(["bob"])
    assert admitted() == ["eve", "ann"]


def test_callers_share_a_run_only_while_it_does_not_read_the_caller(pages):
    for user in ("ann", "bob", "cy"):
        pages.watch(user, "t", Team.greeting(), user)
    runs = []
    for room in ("a", "b", "a", "a"):
        pages.fold.at(Note, 1).put(room, 0)
        pages.fold.at(Team, "t").ban([])
        runs.append(pages.settle())
        assert pages.shown == pages.truth()

    assert runs == [1, 3, 3, 1]


def test_a_shared_run_fits_into_a_frame(pages):
    pages.live.frame_bytes_max = 1024
    for number in range(60):
        pages.watch(number, "t", Team.look("newest"), f"{number}{'é' * number}")
    pages.start_rounds()

    assert 900 < max(map(len, pages.sent)) <= 1024


def test_a_page_advances_although_its_queries_change_in_turn(pages):
    for name in ("newest", "oldest"):
        pages.watch("page", "t", Team.look(name), "ann")
    pages.settle()
    for turn in range(21):
        pages.start_rounds()
        pages.fold.at(Note, [1, 5][turn % 2]).edit(str(turn))
        pages.answer()
        pages.poll()

    assert len(pages.deliveries) > 7


def test_a_page_advances_although_the_gateway_has_no_room_for_all_its_answers(pages):
    for name in ("newest", "all", "scan"):
        pages.watch("page", "t", Team.look(name), "ann")
    pages.settle()
    pages.fold.at(Note, 5).edit("x")
    for _ in range(20):
        pages.poll()
        pages.start_rounds()
        pages.answer(1)
        pages.refuse()
        pages.fold.at(Team, "another").ban([])

    assert pages.shown == pages.truth()
    assert not pages.live.has_stale


SMALL_LIMITS = [
    None,
    (change_log, "ENTRIES_MAX", 3),
    (change_log, "ENTRIES_BYTES_MAX", 40),
    (change_log, "REPORTED_MAX", 1),
    (read_log, "READS_MAX", 3),
    (live_queries, "IN_FLIGHT_MAX", 2),
]


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("seed", range(len(SMALL_LIMITS)))
def test_every_delivery_is_the_state_at_its_index(pages, monkeypatch, seed):
    rng, fold = Random(seed), pages.fold
    if limit := SMALL_LIMITS[seed % len(SMALL_LIMITS)]:
        monkeypatch.setattr(*limit)
    for asked in [Team.greeting(), *map(Team.look, LOOKUPS)]:
        for page in rng.sample(range(8), 2):
            pages.watch(page, "t", asked, ["ann", "bob", "eve"][page % 3])

    def note():
        return fold.at(Note, rng.randrange(10))

    steps = [
        lambda: note().put(rng.choice("aabc"), rng.randrange(6) * 10, "", rng.randrange(3)),
        lambda: note().edit(rng.choice("xy")),
        lambda: note().remove(),
        lambda: fold.at(Team, "t").ban([rng.choice(["ann", "eve"])]),
        pages.live.restart,
        pages.poll,
        pages.start_rounds,
        lambda: pages.answer(rng.choice([1, None])),
    ]
    truths = {}
    for step in [*rng.choices(steps, [12, 6, 3, 1, 1, 20, 20, 30], k=400), pages.settle]:
        if fold.machine.state.index not in truths:
            truths[fold.machine.state.index] = pages.truth()
        step()

    reached = {}
    for page, at, shown in pages.deliveries:
        assert shown.items() <= truths[at].items()
        assert at >= reached.get(page, 0)
        reached[page] = at
    assert len(pages.deliveries) > 20
    assert pages.shown == pages.truth()
