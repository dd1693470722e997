"""The bundled card game: hands stay hidden, tables come and go, and the chips add up."""

from contextlib import suppress
from itertools import pairwise
from random import Random

import pytest

from leftfold import Folded, Forbidden, NoSuchActor, Rejected
from leftfold.actors import cards
from leftfold.actors.cards import CardTable, Wallet, Won, app, chips, leaderboard, lobby, strength


@pytest.fixture
def fold():
    fold = Folded(app)
    for name in "ann", "bob", "eve":
        seat(fold, name).sit()
    seat(fold, "ann").deal()
    yield fold
    fold.check_replay(every=1 + len(fold.log) // 50)


def seat(fold, name, table="oak"):
    return fold.at(CardTable, table, caller=name)


def test_a_player_sees_only_their_own_cards(fold):
    hands = {name: player.cards for name, player in fold.actor(CardTable, "oak").seats.items()}
    assert len({card for hand in hands.values() for card in hand}) == 9
    for viewer in (*hands, "stranger", ""):
        seen = {name: player.cards for name, player in seat(fold, viewer).view().seats.items()}
        assert seen == {name: hands[name] if name == viewer else ["??"] * 3 for name in hands}


def test_anyone_may_watch_and_only_users_may_play(fold):
    assert fold.query(lobby()) == {"oak": ["ann", "bob", "eve"]}
    with pytest.raises(Forbidden, match="logged in"):
        seat(fold, "").sit()


def test_a_raise_must_be_answered_and_the_best_hand_takes_the_pot(fold):
    hands = {name: list(fold.actor(CardTable, "oak").seats[name].cards) for name in ("ann", "bob")}
    seat(fold, "ann").bet()
    seat(fold, "bob").bet(raise_by=50)
    with pytest.raises(Rejected, match="not your turn"):
        seat(fold, "ann").bet()
    seat(fold, "eve").fold()
    seat(fold, "ann").bet()
    winner, loser = sorted(hands, key=lambda name: strength(hands[name]), reverse=True)
    assert [event.message for event in fold.events] == [
        Won([winner], 130, hands, cards.reason(hands))
    ]
    assert fold.query(leaderboard()) == [(winner, 1070), ("eve", 990), (loser, 940)]


def test_silent_players_fold_and_an_idle_table_disappears(fold):
    fold.advance(seconds=60)
    assert [event.message for event in fold.events] == [
        Won(["eve"], 30, {}, "everybody else folded")
    ]
    assert fold.query(lobby()) == {"oak": ["bob", "eve", "ann"]}
    fold.advance(seconds=600)
    assert fold.query(lobby()) == {} and fold.query(chips(), caller="eve") == 1020
    with pytest.raises(NoSuchActor):
        seat(fold, "ann").view()


@pytest.mark.parametrize("backlog", [False, True])
def test_an_outage_ends_one_turn_and_the_next_player_gets_a_whole_one(fold, backlog):
    fold.outage(seconds=3600, backlog=backlog)

    with pytest.raises(Rejected, match="not your turn"):
        seat(fold, "ann").bet()
    view = seat(fold, "bob").view()
    assert (view.turn, view.deadline) == ("bob", fold.now + cards.TURN_TIMEOUT)


@pytest.mark.parametrize("method", ["fold", "leave", "deal", "bet"])
def test_only_sitting_down_creates_a_table(method):
    fold = Folded(app)
    with suppress(Rejected):
        getattr(fold.at(CardTable, "new", caller="ann"), method)()
    assert fold.query(lobby()) == {}


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("2s 2h 2d", "As Ah Kd", "three 2s over a pair of aces"),
        ("Ts Th 3d", "As Kh Qd", "a pair of 10s over ace high"),
        ("Ks Kh 9d", "Kd Kc 4d", "a pair of kings each, then 9 over 4"),
        ("As Jh 5d", "Ad Jc 3d", "ace high each, then 5 over 3"),
        ("As Jh 5d", "Ad Jc 5s", "a tie with ace high"),
    ],
)
def test_the_reason_names_what_decided(first, second, expected):
    assert cards.reason({"ann": second.split(), "ben": first.split()}) == expected


def test_hands_rank_by_kind_and_then_by_high_card():
    hands = ["Ks Qh Jd", "As 3h 2d", "2s 2h 3d", "2c 2d Ad", "As Ah Kd", "2s 2h 2d"]
    strengths = [strength(hand.split()) for hand in hands]
    assert all(lower < higher for lower, higher in pairwise(strengths))


def test_the_chips_add_up_whatever_the_players_do(fold):
    rng = Random(1)
    for _ in range(1500):
        table = seat(fold, rng.choice(["ann", "bob", "eve"]), rng.choice(["oak", "elm"]))
        move = rng.choices(["sit", "deal", "bet", "fold", "leave"], [3, 3, 12, 1, 1])[0]
        with suppress(Rejected):
            getattr(table, move)(*[rng.choice([0, 0, 100, -1])] * (move == "bet"))
        fold.advance(seconds=rng.choice([0, 0, 0, 10]))
        wallets, pots = fold.machine.read(
            lambda: (
                [wallet.chips for wallet in Wallet.all()],
                [each.pot for each in CardTable.all()],
            )
        )
        assert min(wallets) >= 0 and sum(wallets + pots) == 3 * cards.WELCOME_CHIPS
    assert len(fold.events) > 30
