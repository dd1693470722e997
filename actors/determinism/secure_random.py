"""Random numbers that are deterministic for replicas and unpredictable for clients.

The replicated state holds a 256-bit key. Each new leader puts fresh entropy into the log before it
accepts commands, in the body of a TIME entry, and the machine mixes it into the key. So a restored
backup does not repeat the numbers that followed it. A command's numbers are keyed BLAKE2b over its
position and a counter. Anyone who can read the log or a snapshot can compute them.

UUIDs have a second key, which the entropy in a build's record creates (protocol/build_record.py).
From cluster version 16, `context.rng` uses it too. The entropy of a record and of a TIME entry both
refresh that second key. So a leader that has written a record needs a TIME entry only for the first
key, and adds one only if the app `uses_secure_rng`. Without the second key, as in old logs and in
tests, UUIDs follow from the log position.
"""

import gc
import sys
from collections.abc import Iterable, Iterator
from functools import partial
from hashlib import blake2b, blake2s
from random import Random
from struct import Struct, pack
from types import CodeType, FunctionType, ModuleType
from typing import Any, NoReturn, Self

from .. import _native
from ..app_modules.own_packages import is_declared_own
from ..errors import ContextMisuse
from ..protocol.file_paths import is_installed

KEY_BYTES = 32
FLOAT_BITS = 53
CODE_TYPES = (ModuleType, type, FunctionType)
WRAPPERS_MAX = 4
"""How many decorators and descriptors the search unwraps to find a function."""
REFERENTS_MAX = 256
"""An object with more referents is treated as data, and is not searched for functions."""
# The bits that give a UUID its version and its variant, and the mask of the 122 other bits.
UUID_VERSION_4 = 0x4000_8000 << 48
UUID_RANDOM_BITS = (1 << 128) - 1 - (0xF000_C000 << 48)
_pack_uuid_origin = Struct("<4s32sQIQ").pack
OWN = __name__.partition(".")[0]


def mix_entropy(key: bytes, entropy: bytes) -> bytes:
    """Mix entropy into a key, and return the new key."""
    return blake2b(entropy, key=key, digest_size=KEY_BYTES, person=b"leftfold key").digest()


def secret_uuid(key: bytes, index: int, ordinal: int, count: int) -> int:
    """Return, as an integer, the UUID that the command at this position draws after `count`
    others."""
    # BLAKE2 resists length extension, so the key can simply be hashed along with the position, in a
    # single block.
    digest = blake2s(_pack_uuid_origin(b"uuid", key, index, ordinal, count)).digest()
    return int.from_bytes(digest) & UUID_RANDOM_BITS | UUID_VERSION_4


class SecureRandom(Random):
    """The random generator of one command. `origin` has the command's index, its ordinal, and under
    older rules its log time, which is otherwise 0. The numbers are cut from a stream of *blocks*,
    each of which is a keyed hash of the origin and of the block's number."""

    def __new__(cls, key: bytes, origin: tuple[int, int, int]) -> Self:
        return super().__new__(cls)

    def __init__(self, key: bytes, origin: tuple[int, int, int]) -> None:
        if not key:
            raise ContextMisuse(
                "the log holds no entropy, since no use of secure_rng was found when the app was "
                "loaded: write `context.secure_rng` in an actor's module, or in one that it imports"
            )
        self.origin = origin
        self.gauss_next = None
        self._hash = blake2b(pack("<QQq", *origin), key=key, person=b"leftfold stream")
        self._blocks = 0
        self._unused = bytearray()

    def getrandbits(self, k: int, /) -> int:
        if k < 0:
            raise ValueError("number of bits must be non-negative")
        length = (k + 7) // 8
        while len(self._unused) < length:
            self._unused += _block_at(self._hash, self._blocks)
            self._blocks += 1
        number = int.from_bytes(self._unused[:length], "little")
        del self._unused[:length]
        return number >> (8 * length - k)

    def random(self) -> float:
        return self.getrandbits(FLOAT_BITS) / (1 << FLOAT_BITS)

    def draw_in_c(self) -> None:
        """Move the drawing into C. Call this before the first number. The numbers stay the same.
        The errors for wrong arguments differ, so the Python methods remain for old logs, whose
        replies may hold those errors."""
        bits = _native.RandomBits(partial(_block_at, self._hash))
        self.getrandbits = bits.getrandbits
        self.random = bits.random

    def _refuse(self, *arguments: Any, **keywords: Any) -> NoReturn:
        raise ContextMisuse("secure_rng cannot be seeded, saved or copied: its state is secret")

    seed = getstate = setstate = _refuse


def _block_at(keyed: blake2b, number: int) -> bytes:
    block = keyed.copy()
    block.update(pack("<Q", number))
    return block.digest()


def uses_secure_rng(actors: Iterable[type]) -> bool:
    """Return whether `secure_rng` occurs in the code of these classes' modules, or of the
    application's modules that they refer to. Installed libraries are not searched."""
    # The search begins at the modules of the actor classes and of their bases. It goes from each
    # module, class or function of the app to those that it holds, until some code has the name.
    actor_modules = {base.__module__ for cls in actors for base in cls.__mro__}
    packages = {name.partition(".")[0] for name in actor_modules} - {OWN}
    pending: list[object] = [*actors, *(sys.modules.get(name) for name in actor_modules)]
    seen: set[int] = set()

    def is_own(name: str) -> bool:
        """Return whether this module belongs to the app."""
        package = name.partition(".")[0]
        if package in sys.stdlib_module_names:
            return False
        if package == OWN:  # A module of leftfold counts only if it is one of the bundled apps.
            return name in actor_modules and name.count(".") > 1 and not name.endswith(".actor")
        file = getattr(sys.modules.get(name), "__file__", None) or ""
        return package in packages or is_declared_own(package) or not is_installed(file)

    while pending:
        candidate = pending.pop()
        if id(candidate) in seen or not isinstance(candidate, CODE_TYPES):
            continue
        seen.add(id(candidate))
        name = (
            candidate.__name__ if isinstance(candidate, ModuleType) else str(candidate.__module__)
        )
        if not is_own(name):
            continue
        pending.append(sys.modules.get(name))
        if isinstance(candidate, FunctionType):
            if _mentions(candidate.__code__):
                return True
            inside = [*(candidate.__closure__ or ()), *vars(candidate).values()]
        else:
            inside = list(vars(candidate).values())
        pending += (inner for value in inside for inner in _unwrapped(value, WRAPPERS_MAX))
    return False


def _mentions(code: CodeType) -> bool:
    """Return whether this code, or code nested in it, uses the name `secure_rng`."""
    inner = (constant for constant in code.co_consts if isinstance(constant, CodeType))
    return "secure_rng" in code.co_names or any(map(_mentions, inner))


def _unwrapped(value: object, depth: int) -> Iterator[object]:
    """Yield the modules, classes and functions that a value is or wraps."""
    if issubclass(type(value), CODE_TYPES):
        yield value
    elif depth and len(referents := gc.get_referents(value)) <= REFERENTS_MAX:
        for referent in referents:
            yield from _unwrapped(referent, depth - 1)
