"""The targets of `make fuzz` keep up with the code: each accepts its seeds, whole and cut short."""

from importlib import import_module

import pytest
from fuzzers import TARGETS


@pytest.mark.campaign
@pytest.mark.parametrize("name", TARGETS)
def test_a_fuzzer_finds_nothing_in_its_seeds(name: str) -> None:
    target = import_module(f"fuzzers.{name}")
    seeds = list(target.seeds())
    assert seeds

    with target.checker() as check:
        for seed in seeds:
            check(seed)
            check(seed[: len(seed) // 2])
