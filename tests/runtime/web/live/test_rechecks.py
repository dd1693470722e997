"""A live query whose answer stays the same is rerun outside of its page's rounds."""

import random
from dataclasses import field

import pytest
from harnesses.live_pages import SESSION, LivePages

from leftfold import Actor, App, Folded, command, query
from leftfold.actors.protocol.slot_layout import SlotType
from leftfold.runtime.web.live import live_queries


class World(Actor[str]):
    gold: dict[int, int] = field(default_factory=dict)
    banned: list[str] = field(default_factory=list)

    @command
    def pay(self, player: int) -> None:
        self.gold[player] = self.gold.get(player, 0) + 1

    @command
    def ban(self, caller: str) -> None:
        self.banned.append(caller)

    def admits(self) -> list[str]:
        return [name for name in ("ann", "bob", "cy") if name not in self.banned]

    @query(allow=admits)
    def gold_of(self, player: int) -> int:
        return self.gold.get(player, 0)


app = App(actors=[World])
NOBODY = 99


def quiet_pages(players_by_page):
    pages = LivePages(Folded(app))
    world = pages.fold.at(World, "eu")
    world.pay(NOBODY)
    for page, players in players_by_page.items():
        for player in players:
            pages.watch(page, "eu", World.gold_of(player), caller=page)
    for _ in range(2):
        pages.settle()
        world.pay(NOBODY)
    return pages, world


def test_an_unchanged_answer_takes_no_round(monkeypatch):
    pages, _ = quiet_pages({"ann": [1], "bob": [2]})
    monkeypatch.delattr(live_queries.Page, "start_round")

    assert pages.settle() == 2
    assert pages.live.confirm("ann") == pages.fold.machine.state.index


@pytest.mark.parametrize("change", [World.pay(1), World.ban("ann")])
def test_a_changed_answer_or_a_lost_access_reaches_the_page(change):
    pages, _ = quiet_pages({"ann": [1], "bob": [1]})
    pages.settle()
    before = dict(pages.shown)
    pages.fold.ask("eu", change)
    pages.settle()

    assert before != pages.shown == pages.truth()


def test_a_query_is_rechecked_once_in_an_interval():
    pages, world = quiet_pages({"ann": [1]})
    pages.settle()
    world.pay(NOBODY)
    pages.poll()
    for _ in range(4):
        pages.live.run_due(pages.now_s)
    assert pages.sent == []

    pages.live.run_due(pages.now_s + 1.1 * live_queries.INTERVAL_S)
    assert len(pages.sent) == 1


def test_a_batch_of_slow_rechecks_is_kept_short():
    pages, world = quiet_pages({"ann": [*range(20)]})
    for _ in range(5):
        pages.poll()
        while pages.live.has_stale:
            pages.start_rounds()
            while pages.answer(1):
                pages.now_s += live_queries.BATCH_S_MAX / 3
        world.pay(NOBODY)
    pages.poll()
    pages.start_rounds()

    assert 3 <= len(pages.sent) <= 4


def test_an_answer_for_another_session_confirms_nothing():
    pages, _ = quiet_pages({"ann": [1]})
    pages.poll()
    pages.start_rounds()
    answer = pages.answer_frame(pages.sent[0])
    others = [(SlotType.ANSWER, answer.replace(SESSION, b"p" * 16)), (SlotType.REPLY, answer)]

    assert pages.live.take_unchanged([*others, (SlotType.ANSWER, answer)], pages.now_s) == others


def test_a_refused_recheck_is_repeated():
    pages, world = quiet_pages({"ann": [1]})
    world.pay(1)
    pages.poll()
    pages.start_rounds()
    pages.refuse()
    pages.settle()

    assert pages.shown == pages.truth()


def test_a_page_gets_a_common_index_although_its_rechecks_were_answered_apart():
    pages, world = quiet_pages({"ann": [1, 2]})
    wanted = pages.fold.machine.state.index
    pages.poll()
    pages.start_rounds()
    for _ in range(2):
        pages.answer(1)
        world.pay(NOBODY)
    pages.poll()
    assert pages.live.confirm("ann") < wanted

    pages.start_rounds()
    pages.answer()
    assert pages.live.confirm("ann") > wanted


@pytest.mark.parametrize("seed", range(5))
def test_what_a_page_shows_is_always_true_at_one_index(seed):
    rng = random.Random(seed)
    pages, world = quiet_pages({"ann": [1, 2], "bob": [2, 3], "cy": [3]})
    pages.deliveries.clear()
    truths = {pages.fold.machine.state.index: pages.truth()}
    for _ in range(300):
        match rng.randrange(5):
            case 0:
                world.pay(rng.choice([1, 2, 3, *[NOBODY] * 9]))
                truths[pages.fold.machine.state.index] = pages.truth()
            case 1:
                pages.poll()
            case 2:
                pages.start_rounds()
            case 3:
                pages.answer(rng.randrange(1, 4))
            case _:
                page = rng.choice(["ann", "bob", "cy"])
                if (index := pages.live.confirm(page)) in truths:
                    shown = {name: it for name, it in pages.shown.items() if name[0] == page}
                    assert shown.items() <= truths[index].items()
    pages.settle()
    pages.settle()

    assert pages.deliveries and pages.shown == pages.truth()
    for _, index, shown in pages.deliveries:
        assert shown.items() <= truths[index].items()
