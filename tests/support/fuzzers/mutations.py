"""Feeds each target random changes of its seeds: `python -m fuzzers.mutations INPUTS [SEED]`.

No coverage guides this, so it needs no engine, and a seed repeats exactly. It stops at the first
exception, and prints the input that raised it.
"""

import random
import sys
import warnings
from contextlib import suppress
from importlib import import_module
from itertools import batched

import msgspec

from fuzzers import INPUTS_PER_CHECKER, TARGETS

ODD_BYTES = b"\x00\x01\x7f\x80\xff\r\n-09"
ODD_VALUES = [
    *(None, True, 0, 1, -1, 255, 65535, 65536, 2**31, 2**32, 2**63 - 1, -(2**63), 2**64 - 1),
    *(0.5, float("nan"), "", "a" * 300, "\0", "é", "1E+999999999", "-0", "NaN"),
    *(b"", b"\xff" * 9, [], {}, [[]]),
]


def changed(value, rng: random.Random):
    """The value, with one part of it replaced, removed or repeated."""
    if type(value) is int and rng.random() < 0.4:
        return value + rng.choice((-1, 1))
    if not isinstance(value, list | dict) or not value or rng.random() < 0.1:
        return rng.choice(ODD_VALUES)
    at = rng.choice(list(value) if isinstance(value, dict) else range(len(value)))
    if rng.random() < 0.1:
        del value[at]
    elif rng.random() < 0.1 and isinstance(value, list):
        value.append(value[at])
    else:
        value[at] = changed(value[at], rng)
    return value


def with_changed_value(data: bytes, msgpack_at: int | None, rng: random.Random) -> bytes | None:
    """A change of the input that keeps its msgpack valid; None if it has none."""
    if msgpack_at is not None:
        with suppress(msgspec.MsgspecError, ValueError, TypeError, OverflowError, RecursionError):
            # Only a raw value is checked without allocating what its lengths claim.
            packed = msgspec.msgpack.decode(data[msgpack_at:], type=msgspec.Raw)
            value = changed(msgspec.msgpack.decode(packed), rng)
            return data[:msgpack_at] + msgspec.msgpack.encode(value)
    return None


def mutated(data: bytes, other: bytes, rng: random.Random) -> bytes:
    """The input with a few of its bytes changed, removed, repeated or taken from another input."""
    for _ in range(rng.choice((1, 1, 2, 4))):
        start = rng.randint(0, len(data))
        end = start + rng.choice((1, 1, 2, 4, 8, 64))
        part = data[start:end]
        replacements = (
            b"",
            part * 2,
            rng.randbytes(len(part)),
            bytes(byte ^ 1 << rng.randrange(8) for byte in part),
            bytes([rng.choice(ODD_BYTES)]) * len(part),
            other[start:end],
        )
        data = data[:start] + rng.choice(replacements) + data[end:]
    return data


def inputs_of(name: str, count: int, seed: int):
    """This many mutations of a target's seeds. Those with msgpack often keep that valid."""
    rng = random.Random(f"{name} {seed}")
    seeds = list(import_module(f"fuzzers.{name}").seeds())
    for _ in range(count):
        data = rng.choice(seeds)
        if rng.random() < 0.5 and (
            valid := with_changed_value(data, TARGETS[name].msgpack_at, rng)
        ):
            yield valid
        else:
            yield mutated(data, rng.choice(seeds), rng)


def check_mutations(name: str, count: int, seed: int) -> None:
    """Raises whatever the target raises."""
    for batch in batched(inputs_of(name, count, seed), INPUTS_PER_CHECKER, strict=False):
        with import_module(f"fuzzers.{name}").checker() as check:
            for data in batch:
                try:
                    check(data)
                except Exception as error:
                    error.add_note(f"The target {name} raised this with seed {seed}, for {data!r}")
                    raise


def main(count: int, seed: int) -> None:
    warnings.simplefilter("ignore")
    for name in TARGETS:
        print(f"{name}: {count:,} mutations with seed {seed}", flush=True)
        check_mutations(name, count, seed)


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]) if sys.argv[2:] else random.randrange(10**9))
