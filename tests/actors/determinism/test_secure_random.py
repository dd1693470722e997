"""`context.secure_rng`: deterministic for replicas, and dependent on a key that the log refreshes."""

import copy
from collections import Counter

import pytest
from dealer import Deal, Dealer, app

from leftfold import Folded
from leftfold.actors import ledger
from leftfold.actors.determinism.secure_random import SecureRandom
from leftfold.actors.errors import ContextMisuse
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.runtime.builds import code_hash
from leftfold.runtime.builds.app_build import build_of


def test_the_test_seed_determines_the_numbers() -> None:
    first, same, other = (Folded(app, seed=seed) for seed in (1, 1, 2))
    hands = [fold.ask("t", Deal()).cards for fold in (first, same, other, first)]
    assert hands[0] == hands[1] and len({tuple(hand) for hand in hands}) == 3
    first.check_replay()


def test_different_entropy_deals_different_cards_at_the_same_position() -> None:
    folds = Folded(app), Folded(app)
    for fold, entropy in zip(folds, (b"one", b"two"), strict=True):
        fold.apply(EntryKind.TIME, entropy)
    assert folds[0].ask("t", Deal()) != folds[1].ask("t", Deal())


def test_the_key_is_never_displayed_and_is_empty_under_older_cluster_versions() -> None:
    fold = Folded(app)
    fold.ask("t", Deal())
    key = fold.machine.state.random_key
    output = f"{fold.machine.state!r} {fold.machine.describe(Dealer, 't')}"
    assert len(key) == 32 and repr(key) not in output and key.hex() not in output
    assert Folded(app, rules=5).machine.state.random_key == b""


def test_the_numbers_are_uniform_and_the_state_is_secret() -> None:
    rng = SecureRandom(bytes(32), (1, 2, 3))
    counts = Counter(rng.randrange(6) for _ in range(6_000))
    assert len(counts) == 6 and all(900 < count < 1_100 for count in counts.values())
    assert 0.45 < sum(rng.random() for _ in range(1_000)) / 1_000 < 0.55
    assert (rng.getrandbits(0), len(rng.randbytes(200))) == (0, 200)
    for misuse in (rng.getstate, rng.seed, lambda: copy.copy(rng)):
        with pytest.raises(ContextMisuse, match="secret"):
            misuse()
    with pytest.raises(ContextMisuse, match="holds no entropy"):
        SecureRandom(b"", (1, 2, 3))


def test_c_draws_the_same_numbers_as_python() -> None:
    in_python, in_c = SecureRandom(bytes(32), (1, 2, 3)), SecureRandom(bytes(32), (1, 2, 3))
    in_c.draw_in_c()
    for bits in [*range(140), 511, 512, 513, 5_000]:
        assert in_c.getrandbits(bits) == in_python.getrandbits(bits)
        assert in_c.random() == in_python.random()
        assert in_c.sample(range(52), 5) == in_python.sample(range(52), 5)
    with pytest.raises(ValueError, match="non-negative"):
        in_c.getrandbits(-1)
    with pytest.raises(TypeError):
        in_c.getrandbits(1.5)


def test_only_apps_that_use_them_depend_on_entropy_and_zones(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    dealing, plain = build_of(app), build_of(ledger.app)
    assert dealing.needs_entropy and not plain.needs_entropy
    monkeypatch.setattr(code_hash, "version", lambda name: "another")
    assert not build_of(app).is_same_as(dealing) and build_of(ledger.app).is_same_as(plain)
