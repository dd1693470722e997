"""Fails a command whose handler reaches the clock, randomness, threads, I/O or the environment,
through any module, and routes its float functions to portable_math.py. handler_calls.c and an audit
hook divert those calls here, apart from those that the log answers (logged_sources.py).

The outcome is replicated state, so changing the lists here requires a new rule (rules.py). The
outcome must not depend on what a process has done before, or on whether it is being logged or
debugged. Imports, logging, debuggers, signal handlers and finalizers are therefore exempt. Caches
need an exemption too, since a query may have filled one on a single replica. So a library, or a
function that may keep a cache, can read files and the environment. A function that certainly fills
a cache (caching.py) may call anything, and its author gets a warning.

A *call mode* is a set of flags in C that says which of the diversions are active. A *hazard* is
something that differs between replicas, with its name and a remedy for the error (advice.py).

The file begins with the lists of what is diverted, and `install`, which patches the interpreter.
Then come the substitutes that a diverted call reaches. Most of them end in `_check`, which looks at
the stack, and either lets the call pass or fails the handler.

The failure message has no file or line, because replicas of one build may differ in comments and
file names. Each machine keeps the line outside its state (`RefusedCall.line`).

The check finds mistakes; it is not a sandbox. It does not see what compiled libraries do.
Comparing the replicas finds that.
"""

import _random
import _thread
import builtins
import math
import os
import random
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from datetime import date, datetime
from functools import cache, partial, wraps
from types import BuiltinFunctionType, CodeType, FrameType
from typing import Any

from .. import _native
from .._native import CHECKED_CALLS, PORTABLE_FLOATS
from ..checks.notices.app_warnings import Place, running_line, warn
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.failure import RefusedCall
from . import numpy_random
from .advice import (
    CLOCK,
    ENVIRONMENT,
    HOOK_REMEDY,
    OUTSIDE,
    QUERY_REMEDY,
    RANDOMNESS,
    RANDOMNESS_BEFORE_13,
    READING,
    SECRETS_REMEDY,
    SHARED_GENERATOR,
    THREADS,
    UNSEEDED_GENERATOR,
    UUID_REMEDY,
    Hazard,
)
from .breakpoints import BREAKPOINTS
from .caching import fills_cache
from .handler_code import STORE_GLOBAL
from .logged_sources import DRAWS, READINGS, SEEDED, note_seeded, role_of
from .logged_zones import divert_zones
from .python_versions import RUNNING, sum_of
from .stack_frames import (
    EXEMPT,
    is_bystander,
    is_import,
    is_of_library,
    note_app_packages,
    package_of,
)
lazy from .portable_math import call, tables  # Few applications need it.

FUNCTIONS: tuple[tuple[object, str, Hazard], ...] = (
    (time, "time monotonic perf_counter process_time thread_time clock_gettime", CLOCK),
    (time, "time_ns monotonic_ns perf_counter_ns process_time_ns thread_time_ns", CLOCK),
    (time, "clock_gettime_ns localtime gmtime ctime asctime strftime", CLOCK),
    (datetime, "now utcnow", CLOCK),
    (date, "today", CLOCK),
    (os, "times", CLOCK),
    (vars(uuid).get("_uuid"), "generate_time_safe", CLOCK),
    (os, "urandom getrandom", RANDOMNESS),
    (_thread, "start_new_thread", THREADS),
    (os, "stat lstat access readlink statvfs", READING),
    (os, "getpid getppid getuid getlogin getcwd uname cpu_count getloadavg", ENVIRONMENT),
)
"""The built-in functions to intercept, since they raise no audit event. Each row has their owner,
their names and their hazard."""
PURE_WITH = {"localtime": 1, "gmtime": 1, "ctime": 1, "asctime": 1, "strftime": 2}
"""The functions that do not read the clock when given this many arguments, since the last one is
then the time. Their results agree, because all replicas have the same time zone."""
EVENTS = (
    ("Thread.start", THREADS),
    ("open os.listdir os.scandir", READING),
    ("os.mkdir os.remove os.rename os.rmdir os.link os.symlink os.truncate os.chmod", OUTSIDE),
    ("os.chdir os.system os.fork os.exec os.posix_spawn subprocess.Popen builtins.input", OUTSIDE),
    ("socket.__new__ socket.connect socket.sendto socket.getaddrinfo", OUTSIDE),
    ("socket.gethostbyname http.client.send urllib.Request sqlite3.connect", OUTSIDE),
    ("tempfile.mkstemp tempfile.mkdtemp", OUTSIDE),
    ("os.environ os.putenv os.unsetenv socket.gethostname", ENVIRONMENT),
)
"""The audit events to check, with their hazards. `_add_hooks` raises `Thread.start` and
`os.environ`, which Python lacks."""
FLOAT_FUNCTIONS = (
    "pow exp exp2 expm1 log log2 log10 log1p cbrt sin cos tan asin acos atan atan2 "
    "sinh cosh tanh asinh acosh atanh erf erfc gamma lgamma"
)

CACHED_FUNCTIONS = frozenset({("tempfile", "_gettempdir"), ("uuid", "getnode")})
"""Functions that are exempt from the check, because the process caches their first result."""
HOOKS = ("__post_init__", "__attrs_post_init__")
IO_PACKAGES = frozenset({"tempfile", "subprocess", "urllib"})
"""The packages from which any call is reported as I/O. They make different calls on first use
than later, and the error must have the same text on every replica."""
TRIAL_MODE = CHECKED_CALLS | _native.LOGGED_SOURCES
"""The call mode of `is_nondeterministic`. The log answers nothing outside of a transaction, so this
mode refuses even the clock and `random`."""
MODULE_GENERATOR = vars(random)["_inst"]
"""The generator whose methods are the functions of the module `random`."""
ACTORS = __name__.removesuffix("determinism.handler_calls")
MACHINE = f"{ACTORS}machine.", f"{ACTORS}releases.", f"{ACTORS}checks.warnings."
"""The packages that call the app's code. A walk up the stack ends at the first frame of theirs."""

_import_locks: object = getattr(sys.modules["_frozen_importlib"], "_module_locks", True)
"""importlib's locks. They are empty unless a module is being imported, so most calls of `sum` need
not search the stack for an import."""


def install(actors: Iterable[type]) -> None:
    """Prepare for these classes' handlers. Calls outside of handlers are unaffected."""
    note_app_packages(actors)
    patch_interpreter()
    divert_zones()
    numpy_random.watch_numpy(partial(_native.if_checked, {numpy_random.EVENT: _draw_from_numpy}))


def patch_interpreter() -> None:
    """Install the diversions. Each takes effect only while the call mode has its flag."""
    _add_hooks()
    _intercept_functions()


def is_nondeterministic(function: Callable[[], object]) -> bool:
    """Call a function, and tell whether it uses the clock, randomness or the like."""
    patch_interpreter()
    try:
        _native.create_in_mode(TRIAL_MODE, function)
    except RefusedCall:
        return True
    return False


def _intercept_functions() -> None:
    """Divert the built-in functions. A function that a test has currently patched is skipped, and
    is diverted when the next machine is created."""
    # time-machine patches the same slots, and restores their old contents when it stops.
    travel = getattr(sys.modules.get("time_machine"), "escape_hatch", None)
    is_travelling = travel is not None and travel.is_travelling()
    for owner, names, hazard in FUNCTIONS:
        if is_travelling and hazard is CLOCK:
            continue
        for name in names.split():
            _intercept(owner, name, CHECKED_CALLS, partial(_checked, hazard))
    for name in ("random", "getrandbits"):  # All other methods of a generator use these.
        _intercept(MODULE_GENERATOR, name, CHECKED_CALLS, _draw, MODULE_GENERATOR)
    for name in ("seed", "setstate"):
        _intercept(_random.Random(0), name, CHECKED_CALLS, _seed)
    for name in FLOAT_FUNCTIONS.split():
        _intercept(math, name, PORTABLE_FLOATS, _portable)
    _intercept(builtins, "breakpoint", _native.BREAKPOINTS, BREAKPOINTS.reach)


def _intercept(
    owner: object, name: str, mode: int, substitute: Callable[..., Any], *only: object
) -> None:
    """Divert a built-in function to `substitute` in this call mode. The substitute gets the
    original function, and then the arguments. If `only` has an object, only its method is
    diverted."""
    function = getattr(owner, name, None)
    if not isinstance(function, BuiltinFunctionType) or function.__name__ != name:
        return
    _native.intercept(function, mode, substitute, *only)
    # Some of these functions can be answered from the log instead (logged_sources.py).
    if answer := READINGS.get(name) or DRAWS.get(name):
        _native.answer_from_log(function, answer, name in DRAWS)


@cache
def _add_hooks() -> None:
    """Install the diversions that are needed only once in a process: `**`, `sum`, the audit hook,
    and the two audit events that Python lacks."""
    _native.prepare_sources(role_of, SEEDED)
    _native.intercept_power(partial(_portable, math.pow))
    _native.intercept(sum, _native.ANY_SUM, _version_of_sum)
    checks = {name: partial(_audited, hazard) for names, hazard in EVENTS for name in names.split()}
    hook = partial(_native.if_checked, checks | {"pdb.Pdb": _refuse_pdb})
    sys.addaudithook(hook)
    environment = vars(os)["_Environ"]
    for name in ("__getitem__", "__iter__"):
        setattr(environment, name, _with_event(getattr(environment, name), hook, "os.environ"))
    threading.Thread.start = _with_event(threading.Thread.start, hook, "Thread.start")


def _with_event(
    method: Callable[..., Any], hook: Callable[..., None], event: str
) -> Callable[..., Any]:
    """Wrap a method so that it first reports an audit event to the hook."""

    @wraps(method)
    def call(*arguments: object) -> Any:
        hook(event, ())
        return method(*arguments)

    return call


def _portable(original: Callable[..., float], /, *arguments: Any) -> float:
    """Stand in for a function of `math`, and return the result that is the same on every
    machine."""
    # An import gets the C library's result, since another process may import the same module
    # outside of any handler.
    if any(map(is_import, _frames())):
        return original(*arguments)
    return _portable_call()(original, arguments)


def _version_of_sum(wanted: int) -> int:
    """Return the Python version whose `sum` applies. During an import it is the running one:
    `_portable` leaves imports alone too."""
    return sum_of(RUNNING) if _import_locks and any(map(is_import, _frames())) else wanted


@cache
def _portable_call() -> Callable[[Callable[..., float], tuple[Any, ...]], float]:
    """Load portable_math.py, give its tables to the fast path in C, and return its `call`."""
    _native.set_float_tables(tables())
    return call


def _checked(
    hazard: Hazard, original: Callable[..., Any], /, *arguments: Any, **keywords: Any
) -> Any:
    """Stand in for one of FUNCTIONS: check the call unless it is pure, and then make it."""
    name = original.__name__
    is_given_time = len(arguments) == PURE_WITH.get(name) and arguments[-1] is not None
    if not is_given_time:
        _check(hazard, f"{name}()")
    return original(*arguments, **keywords)


def _draw(original: Any, /, *arguments: Any) -> Any:
    """Check a draw from the generator of the module `random`, or from one that the running command
    has not seeded, and then make it."""
    call = f"{original.__name__}()"
    if original.__self__ is MODULE_GENERATOR:
        _check(RANDOMNESS, call)
    elif not _is_of_context(sys._getframe(1)):  # pyright: ignore[reportPrivateUsage]
        _check(UNSEEDED_GENERATOR, call)
    return original(*arguments)


def _draw_from_numpy(event: str, _details: tuple[Any, ...]) -> None:
    if RUNNING_ENTRY.rules.sources_logged:
        _check(UNSEEDED_GENERATOR, event)


def _is_of_context(frame: FrameType) -> bool:
    """Return whether the frame runs a context's own code. That is exempt, since the context of a
    test draws its UUIDs from a generator."""
    module = str(frame.f_globals.get("__name__")).removeprefix(ACTORS)
    return module in ("context", "machine.transaction_context")


def _seed(original: Any, /, *arguments: Any) -> Any:
    """Stand in for `seed` and `setstate`. Seeding from the system's randomness fails the handler,
    as does changing the generator of the module `random`. Any other generator may be drawn from
    afterwards."""
    generator = original.__self__
    call = f"{original.__name__}()"
    is_given_value = len(arguments) == 1 and arguments[0] is not None
    if call == "seed()" and not is_given_value:
        _check(RANDOMNESS, call)
    elif RUNNING_ENTRY.rules.sources_logged and generator is MODULE_GENERATOR:
        _check(SHARED_GENERATOR, call)
    else:
        note_seeded(generator)
    return original(*arguments)


def _audited(hazard: Hazard, event: str, details: tuple[Any, ...]) -> None:
    """Check an audit event. An in-memory database and the files of time zones are allowed."""
    if event == "sqlite3.connect" and details[0] == ":memory:":
        return
    zones = getattr(sys.modules.get("zoneinfo"), "TZPATH", ())
    if event == "open" and str(details[0]).startswith(zones):
        return  # ZoneInfo opens its files from C, so no frame would show that the caller is exempt.
    is_writing = event == "open" and details[2] & (os.O_WRONLY | os.O_RDWR)
    _check(OUTSIDE if is_writing else hazard, event)


def _refuse_pdb(_event: str, _details: tuple[Any, ...]) -> None:
    """Fail a handler that starts pdb. `pdb.set_trace()` cannot be skipped as `breakpoint()` is, but
    it can fail in the same way on every replica."""
    if BREAKPOINTS.debugger is None and RUNNING_ENTRY.rules.breakpoints_skipped:
        refusal = RefusedCall("a replica has no terminal for pdb: write breakpoint() instead")
        refusal.line = f"pdb at {running_line()}"
        _native.fail_handler(refusal)
        raise refusal


# `_check` lets a call pass in these cases, in order:
#
# 1. An exempt package, an import, a finalizer or one of CACHED_FUNCTIONS is on the stack.
# 2. `copy` is seeding a generator that it has just made.
# 3. The call's result may be cached, and its caller is a library or has somewhere to cache it.
# 4. A frame `is_bystander` (stack_frames.py).
# 5. A function on the stack is certainly filling a cache. That gets a warning.
#
# Otherwise it fails the handler. `frames` begins with the innermost frame.
def _check(hazard: Hazard, call: str) -> None:
    """Fail the running handler for making this call, unless a function on the stack is exempt."""
    frames: list[FrameType] = []
    for frame in _frames():
        if package_of(frame) in EXEMPT or is_import(frame) or frame.f_code.co_name == "__del__":
            return
        if (package_of(frame), frame.f_code.co_name) in CACHED_FUNCTIONS:
            return
        if package_of(frame) in IO_PACKAGES:
            hazard = OUTSIDE
        frames.append(frame)
    if call == "seed()" and any(package_of(frame) == "copy" for frame in frames):
        return  # A copied generator has its state set right afterwards.
    # These are the frames of the app and of its libraries. The first of them counts as the caller.
    app_frames = [frame for frame in frames if package_of(frame) not in sys.stdlib_module_names]
    is_called_by_library = bool(app_frames) and is_of_library(app_frames[0])
    if hazard.may_be_cached and (is_called_by_library or any(map(_may_cache, app_frames))):
        return
    if any(map(is_bystander, frames)):
        return
    caching_frame = None
    if RUNNING_ENTRY.rules.caches_unchecked:
        caching_frame = next(filter(fills_cache, app_frames), None)
    if caching_frame is not None:
        warn(
            "W401",
            f"{caching_frame.f_code.co_qualname} uses {hazard.name} while it fills a cache, so each "
            "process may cache another value",
            f"If the value depends on it, {hazard.remedy}; if not, put the call under "
            "`with leftfold.unchecked():`",
            at=Place(caching_frame.f_code.co_filename, caching_frame.f_lineno),
        )
        return
    refusal = _refusal_of(hazard, call, frames, app_frames)
    _native.fail_handler(refusal)
    raise refusal


def _refusal_of(
    hazard: Hazard, call: str, frames: list[FrameType], app_frames: list[FrameType]
) -> RefusedCall:
    """Make the exception for a refused call. Its text is replicated, so it keeps the wording of the
    entry's cluster version. Its `line` is not replicated, and has the locations and more advice."""
    # Name the innermost and the outermost frame outside the standard library.
    ends = [app_frames[0], app_frames[-1]] if len(app_frames) > 1 else app_frames
    locations = (f"{frame.f_code.co_filename}:{frame.f_lineno}" for frame in ends)
    # Lambdas and comprehensions count as their function: not every Python gives them a frame.
    function = app_frames[0].f_code.co_qualname.partition(".<locals>")[0] if app_frames else "it"
    if hazard is RANDOMNESS and not RUNNING_ENTRY.rules.uuids_secret:
        hazard = RANDOMNESS_BEFORE_13
    if hazard in (CLOCK, RANDOMNESS) and RUNNING_ENTRY.rules.sources_logged:
        hazard = hazard._replace(remedy=_special_remedy(hazard, frames) or hazard.remedy)
    refusal = RefusedCall(
        f"{function} uses {hazard.name}, which differs on each replica and at each replay: "
        f"{hazard.remedy}"
    )
    refusal.line = f"{call} at {', called from '.join(locations)}"
    if hazard is CLOCK and any(package_of(frame) == "dateutil" for frame in frames):
        refusal.line += "; dateutil's parse asks for today's date: pass default=, or use isoparse"
    if "urandom" in call or "getrandom" in call:
        refusal.line += f"; for a token, {SECRETS_REMEDY}"
    return refusal


def _special_remedy(hazard: Hazard, frames: list[FrameType]) -> str:
    """Return a remedy for the situations in which the hazard's own is no help, or ""."""
    if any(frame.f_code.co_name in HOOKS for frame in frames):
        return HOOK_REMEDY
    if hazard is CLOCK and any(package_of(frame) == "uuid" for frame in frames):
        return UUID_REMEDY
    is_in_transaction = _native.fails_lost_calls()
    context: Any = _native.active_context() if is_in_transaction else None
    return QUERY_REMEDY if hazard is RANDOMNESS and context and context._mode == "query" else ""


def _frames() -> Iterator[FrameType]:
    """Yield the frames from the intercepted call outward to the handler, without this module's
    own."""
    frame: FrameType | None = sys._getframe(2)  # pyright: ignore[reportPrivateUsage]
    while frame is not None:
        module = str(frame.f_globals.get("__name__"))
        if module.startswith(MACHINE):
            return
        if module not in (__name__, numpy_random.__name__):
            yield frame
        frame = frame.f_back


def _may_cache(frame: FrameType) -> bool:
    """Return whether this function has somewhere to cache a value outside of the state: a cache
    decorator, a global, or an object that is no attrs instance. If so, a query may have filled the
    cache on one replica, and only the other replicas would make the call and fail."""
    code, module_globals = frame.f_code, frame.f_globals
    has_cache_decorator = hasattr(module_globals.get(code.co_qualname), "cache_info")
    assigns_global = STORE_GLOBAL in code.co_code[::2]  # Every second byte is an opcode.
    if has_cache_decorator or assigns_global:
        return True
    if any(isinstance(module_globals.get(name), dict | list | set) for name in _names(code)):
        return True
    first_parameter = code.co_varnames[0] if code.co_argcount else ""
    is_method = first_parameter in ("self", "cls")
    return is_method and not hasattr(frame.f_locals.get(first_parameter), "__attrs_attrs__")


def _names(code: CodeType) -> Iterator[str]:
    """Yield the names that code uses, including those in its nested code, such as comprehensions
    before Python 3.12."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names(constant)
