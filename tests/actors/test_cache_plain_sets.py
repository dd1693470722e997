"""The C fast path for SET gives the same replies and state as Python."""

from random import Random

import pytest

from leftfold.actors import cache
from leftfold.actors.cache import keyspace

OTHERS = ("SET %d v PX 3", "set %d v", "HSET %d f v", "DEL %d", "GET %d", "SET %d", "EXEC %d")


def outcomes(seed):
    rng, actor = Random(seed), cache.Cache()
    for now_ms in range(200):
        share = rng.choice([0, 0.2])
        commands = [
            (rng.choice(OTHERS) if rng.random() < share else f"SET %d {now_ms}") % rng.randrange(12)
            for _ in range(rng.choice([0, 1, 2, 9, 9]) if now_ms % 20 else 1_700)
        ]
        words = [command.encode().split() for command in commands]
        if now_ms % 31 == 0:
            words.append([b"SET", b"1", bytes(keyspace.VALUE_BYTES_MAX + 1)])
        if now_ms % 17 == 1:
            actor.keyspace.watched[b"1"] = [5]
        yield actor.run(words, now_ms * cache.MS_NS, reads=now_ms % 13 == 5), repr(actor)


@pytest.mark.later_cases_long
@pytest.mark.parametrize("keys_max", [8, 100])
def test_c_and_python_agree(keys_max, monkeypatch):
    for module in (cache, keyspace):
        monkeypatch.setattr(module, "KEYS_MAX", keys_max)
    in_c = list(outcomes(keys_max))
    monkeypatch.setattr(cache, "plain_sets", lambda *_: 0)
    assert in_c == list(outcomes(keys_max))
