"""Majorities are counted correctly, also in joint configurations: a simple model that tries every
set of voters must agree."""

from itertools import combinations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leftfold.raft.quorum import Quorum, agreed, lost, majority, won

halves = st.frozensets(st.integers(1, 7), min_size=1)
quorums = st.one_of(st.tuples(halves), st.tuples(halves, halves))
numbers = st.dictionaries(st.integers(1, 7), st.integers(0, 9))


def all_majorities(quorum: Quorum) -> list[set[int]]:
    """Every set of voters that has a majority in each half of the configuration."""
    voters = sorted(frozenset[int]().union(*quorum))
    return [
        set(chosen)
        for size in range(len(voters) + 1)
        for chosen in combinations(voters, size)
        if all(2 * len(half & set(chosen)) > len(half) for half in quorum)
    ]


@pytest.mark.long
@given(quorums, numbers)
def test_agreed_is_the_highest_value_that_some_quorum_has_reached(
    quorum: Quorum, reached: dict[int, int]
) -> None:
    best = max(min(reached.get(v, 0) for v in chosen) for chosen in all_majorities(quorum))

    assert agreed(quorum, reached) == best


@given(quorums, st.frozensets(st.integers(1, 9)))
def test_won_means_that_some_quorum_has_granted(quorum: Quorum, granted: frozenset[int]) -> None:
    assert won(quorum, granted) is any(chosen <= granted for chosen in all_majorities(quorum))


@pytest.mark.campaign
@given(quorums, st.frozensets(st.integers(1, 9)))
def test_lost_means_that_every_quorum_contains_a_refusal(
    quorum: Quorum, refused: frozenset[int]
) -> None:
    assert lost(quorum, refused) is all(chosen & refused for chosen in all_majorities(quorum))


@pytest.mark.campaign
@given(quorums)
def test_any_two_quorums_share_a_voter(quorum: Quorum) -> None:
    """This is all that Raft needs of a quorum."""
    majorities = all_majorities(quorum)

    assert majorities
    assert all(a & b for a in majorities for b in majorities)


def test_majorities_of_small_clusters() -> None:
    assert [majority(size) for size in range(1, 8)] == [1, 2, 2, 3, 3, 4, 4]
