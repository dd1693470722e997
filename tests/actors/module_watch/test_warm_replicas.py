"""A handler's outcome does not depend on what its process has cached or imported before."""

from functools import partial

import pytest
from samples import watched_apps
from samples.watched_apps import opened

from leftfold import ActorFailed, Rejected

CACHES = {
    "cache": "@functools.cache\ndef rate(n): return miss()",
    "lru_cache": "@functools.lru_cache(2)\ndef rate(n): return miss()",
    "cached_property": (
        "class Rates:\n @functools.cached_property\n def one(self): return miss()\n"
        "RATES = Rates()\ndef rate(n): return RATES.one"
    ),
}
COUNTERS = {
    "barrier": "MISSES = []\ndef miss(): MISSES.append(1)",
    "comparison": "MISSES = itertools.count()\ndef miss(): next(MISSES)",
}


@pytest.fixture
def define(tmp_path):
    return partial(watched_apps.define, tmp_path)


@pytest.mark.parametrize("cache", CACHES)
@pytest.mark.parametrize("counter", COUNTERS)
def test_a_cached_function_that_changes_a_module_fails_each_time(define, cache, counter):
    body = "rate(1)\nif n: raise Rejected('no')"
    _, shop = opened(define(f"{COUNTERS[counter]}\n{CACHES[cache]}", body))
    with pytest.raises(Rejected):
        shop.step(1)
    for call in shop.look, shop.step, shop.step:
        with pytest.raises(ActorFailed, match="MISSES"):
            call(0)


def test_a_cache_loses_only_the_results_of_a_handler_that_leaves_a_change(define):
    top = "STACK, IDS = [], itertools.count()\n@functools.lru_cache(3)\ndef row(n): return [n]"
    module = define(top, "STACK.append(n)\nrow(n)\nif n > 0: STACK.pop()")
    _, shop = opened(module)
    shop.step(1)
    first = module.row(1)
    with pytest.raises(ActorFailed):
        shop.step(-1)
    assert module.row.cache_info().currsize == 1
    assert module.row(1) is first

    for n in range(2, 9):
        shop.step(n)
    assert module.row.cache_info().currsize == 3


def test_a_module_that_is_imported_after_a_harmless_write_is_watched_at_once(define):
    body = "SCORES[n]\nimport late_log\nlate_log.SEEN.append(n)"
    _, shop = opened(define("SCORES = defaultdict(int)", body, files={"late_log": "SEEN = []"}))
    for call in shop.look, shop.step:
        with pytest.raises(ActorFailed, match=r"late_log\.SEEN"):
            call(1)


def test_a_nested_defaultdict_can_be_read_and_not_changed(define):
    top = "X = defaultdict(lambda: defaultdict(int))"
    _, shop = opened(define(top, "if n: X[n][n] += 1\nreturn X[n][n]"))
    assert shop.step(0) == "0"
    with pytest.raises(ActorFailed, match="ModuleChanged"):
        shop.step(1)
