"""The linearizability checker is correct: it agrees with published verdicts and with a brute-force
search, and finds every injected fault."""

import csv
import random
import re
import time
from itertools import permutations
from pathlib import Path

import pytest
from attrs import evolve
from linearizability.checker import (
    NEVER,
    Counter,
    Model,
    Operation,
    Register,
    Undecided,
    check,
    read_history,
)
from linearizability.histories import (
    MODELS,
    reordered,
    result_of,
    shifted,
    simulate,
    stale_read,
    with_last_read,
)
from paths import DATA, SUPPORT

PUBLISHED = DATA / "histories"
SAMPLES = SUPPORT / "linearizability/samples"
LINE = re.compile(r"INFO\s+jepsen\.util - (\d+)\s+:(\w+)\s+:(\w+)\s+(.+)")


def value_of(text: str) -> object:
    if text.startswith("["):
        old, new = text.strip("[]").split()
        return int(old), int(new)
    return None if text == "nil" else int(text)


def read_published(path: Path) -> list[Operation]:
    """Read the history of one register. A failed cas saw a different value, and a read that timed
    out carries no information."""
    open_: dict[str, Operation] = {}
    history: list[Operation] = []
    for number, line in enumerate(path.read_text().splitlines()):
        match = LINE.fullmatch(line.strip())
        assert match, line
        process, kind, f, text = match.groups()
        if kind == "invoke":
            open_[process] = Operation(f, value_of(text), called_ns=number)
        elif kind == "ok" or (kind == "fail" and f == "cas" and text != ":timed-out"):
            result = value_of(text) if f == "read" else kind == "ok"
            history.append(evolve(open_.pop(process), result=result, returned_ns=number))
        elif f == "read":
            del open_[process]
        else:
            assert kind == "info", line
            history.append(open_.pop(process))
    return history + [operation for operation in open_.values() if operation.f != "read"]


@pytest.mark.campaign
@pytest.mark.skipif(
    not PUBLISHED.is_dir(), reason=f"{PUBLISHED} is absent; LEFTFOLD_DATA names its parent"
)
def test_the_checker_agrees_with_all_published_verdicts() -> None:
    with (PUBLISHED / "verdicts.csv").open() as file:
        verdicts = {row["history"]: row["linearizable"] == "true" for row in csv.DictReader(file)}
    actual = {
        name: bool(check(read_published(PUBLISHED / name), Register())) for name in sorted(verdicts)
    }

    assert len(verdicts) == 102 and sum(verdicts.values()) == 23
    assert actual == verdicts


def test_the_checker_gives_each_sample_the_verdict_in_its_name() -> None:
    samples = sorted(SAMPLES.glob("*.jsonl"))
    assert len(samples) >= 6
    for path in samples:
        model = {"counter": Counter(), "register": Register()}[path.stem.split("-")[0]]

        def read(f: str, value: object, result: object) -> tuple[str, object, object]:
            return f, tuple(value) if isinstance(value, list) else value, result

        verdict = check(read_history(path.read_text().splitlines(), read), model)
        assert bool(verdict) == path.stem.endswith("good"), f"{path.name}: {verdict}"


def by_permutations(history: list[Operation], model: Model) -> bool:
    """Brute force: try every order of every subset that includes all operations with a known
    outcome."""
    known = [operation for operation in history if operation.is_known]
    unknown = [operation for operation in history if not operation.is_known]
    for chosen in range(1 << len(unknown)):
        subset = known + [operation for bit, operation in enumerate(unknown) if chosen >> bit & 1]
        for order in permutations(subset):
            latest_call_ns = -1
            state = model.initial
            for operation in order:
                # No operation may have returned before an earlier one in this order was called.
                if operation.returned_ns < latest_call_ns:
                    break
                latest_call_ns = max(latest_call_ns, operation.called_ns)
                state, fits = model.step(state, operation)
                if operation.is_known and not fits:
                    break
            else:
                return True
    return False


def corrupted(
    rng: random.Random, kind: str, operation: Operation, history: list[Operation]
) -> Operation:
    """Return the operation, perhaps with a different plausible result."""
    if not operation.is_known or rng.random() < 0.5 or operation.f in ("write", "append"):
        return operation
    if operation.f == "cas":
        return evolve(operation, result=not operation.result)
    values = [other.value for other in history if other.f in ("write", "append", "add")]
    if kind == "register":
        return evolve(operation, result=rng.choice([None, *values]))
    subset = rng.sample(values, rng.randrange(len(values) + 1))
    return evolve(operation, result=sum(subset) if kind == "counter" else tuple(subset))


@pytest.mark.parametrize("kind", MODELS)
def test_the_checker_agrees_with_a_search_through_all_orders(kind: str) -> None:
    """The histories are small, and some have wrong results."""
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    model, _ = MODELS[kind]
    verdicts = {True: 0, False: 0}
    for _ in range(300):
        history = simulate(rng, kind, 5, 3, unknown=0.2)
        history = [corrupted(rng, kind, operation, history) for operation in history]
        expected = by_permutations(history, model)
        assert bool(check(history, model)) == expected, history
        verdicts[expected] += 1
    assert min(verdicts.values()) > 20, verdicts


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("kind", MODELS)
def test_linearizable_histories_are_accepted_even_with_unknown_outcomes(kind: str) -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    for _ in range(50):
        history = simulate(rng, kind, 100, 5, unknown=rng.choice((0.0, 0.05)), keys=3)
        verdict = check(history, MODELS[kind][0])
        assert verdict, verdict


@pytest.mark.long
def test_histories_with_a_fault_are_rejected() -> None:
    seed = random.randrange(2**32)
    print(f"seed {seed}")
    rng = random.Random(seed)
    planted = {"stale read": 0, "lost write": 0, "double apply": 0, "reordering": 0}
    for _ in range(60):
        register = simulate(rng, "register", 60, 4)
        counter = with_last_read(simulate(rng, "counter", 60, 4), "counter")
        sequence = simulate(rng, "sequence", 40, 4)
        for name, bad, model in (
            ("stale read", stale_read(rng, register), Register()),
            ("lost write", shifted(rng, counter, -1), Counter()),
            ("double apply", shifted(rng, counter, 1), Counter()),
            ("reordering", reordered(rng, sequence), MODELS["sequence"][0]),
        ):
            if bad is not None:
                assert not check(bad, model), (name, bad)
                planted[name] += 1
        assert check(counter, Counter())
    assert min(planted.values()) > 30, planted


def test_the_verdict_names_the_key_that_is_not_linearizable() -> None:
    rng = random.Random(7)
    history = simulate(rng, "register", 300, 5, keys=5)
    bad = next(
        changed
        for key in range(5)
        if (
            changed := stale_read(rng, [operation for operation in history if operation.key == key])
        )
    )
    key = bad[0].key
    verdict = check([operation for operation in history if operation.key != key] + bad, Register())

    assert not verdict and verdict.key == key and verdict.stuck
    assert f"key {key} is not linearizable" in str(verdict)


def test_a_write_of_unknown_outcome_may_take_effect_early_late_or_never() -> None:
    write = Operation("write", 1, None, 0, NEVER)

    def read(result: int | None, called_ns: int) -> Operation:
        return Operation("read", None, result, called_ns, called_ns + 1)

    assert check([write, read(None, 1), read(1, 3)], Register())
    assert check([write, read(None, 1)], Register())
    assert not check([write, read(1, 1), read(None, 3)], Register())
    assert not check([read(1, -2), write], Register())


def test_too_many_possible_orders_raise_an_error() -> None:
    history = [Operation("add", 1 << bit, None, 0, NEVER) for bit in range(20)]
    history.append(Operation("read", None, -1, 1, 2))
    with pytest.raises(Undecided):
        check(history, Counter(), configurations_max=1000)


@pytest.mark.long
def test_ten_thousand_operations_of_ten_processes_take_seconds() -> None:
    """The times are printed. The test asserts the number of steps, which does not depend on the
    machine."""
    rng = random.Random(1)
    for kind in ("register", "counter"):
        history = simulate(rng, kind, 10_000, 10)
        begin_s = time.perf_counter()
        verdict = check(history, MODELS[kind][0])
        print(f"{kind}: {verdict.configurations} in {time.perf_counter() - begin_s:.2f} s")
        assert verdict and verdict.configurations < 1_000_000
    assert result_of(Register(), 5, Operation("read", None)) == 5
