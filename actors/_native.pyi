from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from typing import Any, NoReturn, Self, TypeAlias

from . import table

Position: TypeAlias = tuple[int, int, int]

class Slots:
    def append(self, slot: bytes, /) -> None: ...
    def clear(self) -> None: ...
    def list(self) -> list[bytes]: ...
    def run(self) -> bytes: ...

class Sessions:
    def __init__(self, sessions_max: int, timeout_ns: int, /) -> None: ...
    def __len__(self) -> int: ...
    def open(self, id: bytes, clock_ns: int, caller: bytes = b"", /) -> int | None: ...
    def close(self, id: bytes, /) -> None: ...
    def expire(self, clock_ns: int, /) -> None: ...
    def find(self, id: bytes, /) -> tuple[bytes, int, int, int, list[bytes], bytes] | None: ...
    def ids(self) -> list[bytes]: ...
    def restore(
        self,
        id: bytes,
        last: int,
        floor: int,
        active_ns: int,
        replies: list[bytes],
        caller: bytes = b"",
        /,
    ) -> None: ...
    @property
    def caller(self) -> str | None: ...
    @property
    def memory_bytes(self) -> int: ...
    @property
    def next_check_ns(self) -> int | None: ...

class RetainedEvents:
    floor: Position
    def __init__(self, kept_max: int, kept_bytes_max: int, /) -> None: ...
    @property
    def memory_bytes(self) -> int: ...
    def __len__(self) -> int: ...
    def keep(self, slot: bytes, /) -> None: ...
    def all(self) -> list[bytes]: ...
    @property
    def size_bytes(self) -> int: ...
    def hold(self, position: Position | None, /) -> None: ...
    def bytes_after(self, position: Position, /) -> int: ...
    def after(
        self,
        index: int,
        ordinal: int,
        number: int,
        actor_type: int,
        key: bytes,
        bytes_max: int,
        caller: bytes | None = None,
        /,
    ) -> tuple[bytes, int, bool]: ...

class Table:
    def copy(self) -> Self: ...
    def _extend(self, keys: tuple[Any, ...], values: tuple[Any, ...], /) -> None: ...
    def _walk(self, part: int, backwards: bool, position: int = 0, /) -> Iterator[Any]: ...
    def _encode(
        self,
        position: int,
        count: int,
        bytes_max: int,
        keys: int,
        values: int,
        codec: MessageCodec | None,
        /,
    ) -> tuple[bytes, bytes] | None: ...

class MessageCodec:
    def __init__(self, cls: type, fields: tuple[tuple[Any, ...], ...], /) -> None: ...
    def decode(self, body: bytes, /) -> Any: ...
    def encode(self, message: object, /) -> bytes | None: ...
    def check(self, actor: object, /) -> None: ...

class Message:
    """What every message class inherits."""

class HandlerTimes:
    def __init__(self, words: memoryview | None, mode: int = 0, calls_max: int = 0, /) -> None: ...
    def call(
        self,
        row: int,
        function: Callable[..., Any],
        instance: object,
        message: object,
        context: object,
        /,
    ) -> Any: ...

class CommandLoop:
    def __init__(
        self,
        executor: object,
        sessions: Sessions,
        events: RetainedEvents,
        slots: Slots,
        targets: Mapping[int, dict[str, Any]],
        versions: Mapping[int, int],
        position: memoryview,
        refusals: Mapping[Any, bytes],
        control: Callable[[int, bytes, int, bytes], None],
        window: int,
        replies_bytes_max: int,
        reply_bytes_max: int,
        slow: bool,
    ) -> None: ...
    def apply_entries(
        self,
        source: int,
        machine: object,
        state: object,
        holds: object,
        skips: object,
        kept: list[tuple[int, bytes]] | None,
        numbers: tuple[int, int, int, int],
        /,
    ) -> None: ...
    def apply(
        self,
        body: bytes | memoryview,
        index: int,
        time_ns: int,
        clock_ns: int,
        skips: set[tuple[int, int]] | None,
        /,
    ) -> bool: ...
    def answer(self, slot: bytes | memoryview, index: int, /) -> bytes | None: ...
    def answer_queries(
        self,
        run: memoryview,
        index: int,
        watch: tuple[memoryview, int, memoryview],
        bytes_max: int,
        due_ns: int,
        /,
    ) -> tuple[bytes, int, BaseException | None]: ...

class Shape:
    def define(
        self,
        kind: int,
        holds: int,
        cls: type | None,
        function: object,
        length_min: int,
        length_max: int,
        parts: tuple[tuple[Shape, str, type | None], ...],
        /,
    ) -> type | None: ...
    def set_flags(self, flags: int, /) -> None: ...
    def check(self, value: object, path: list[Any] = ..., /) -> int: ...
    def adopt(self, actor: object, /) -> None: ...
    def adopt_all(self, actors: table.Table[bytes, Any], /) -> list[bytes]: ...
    def track(self, actors: table.Table[bytes, Any], tracks: bool, /) -> None: ...

class TrackedAttribute:
    def __init__(
        self, name: str, owner: type | None, logs_reads: bool, default: object = ..., /
    ) -> None: ...

class Transaction:
    def __init__(self, **arguments: object) -> None: ...
    def begin(self, is_query: bool, /) -> None: ...
    def run(self, route: int, key: bytes, message: object, /) -> object: ...
    def read(self, function: Callable[[], Any], /) -> Any: ...
    def prepare(self) -> None: ...
    def commit(self) -> None: ...
    def roll_back(self) -> None: ...
    def delivering(self) -> int | None: ...

class ActorBase:
    """What every plain actor inherits."""

class Method:
    function: Any
    message: type
    def __init__(self, function: object, message: type, is_query: bool, bind: type, /) -> None: ...

class Index:
    def __init__(self, *arguments: object) -> None: ...
    def fill(self, actors: table.Table[bytes, Any], /) -> list[tuple[bytes, bytes]]: ...
    def keys(self, start: bytes, end: bytes, is_backward: bool, count: int, /) -> list[bytes]: ...

ARGUMENTS_MAX: int

def unpacking(*arguments: object) -> Callable[[Any, Any, Any], Any]: ...
def active_context() -> object: ...
def set_key(actor: object, key: bytes, /) -> None: ...
def reach_actors(cls: type, keys: list[bytes], /) -> list[Any]: ...
def call_as(
    actor: object, function: Callable[..., Any], /, *args: object, **kwargs: object
) -> Any: ...
def index_actor(actor: object, adds: bool, /) -> None: ...
def add_context_methods(cls: type) -> None: ...
def queue_send(key: bytes, message: object, /) -> None: ...
def call_actor(key: bytes, message: object, /) -> Any: ...
def buffered_outputs() -> int: ...
def send_depth() -> int: ...
def on_rollback(
    function: Callable[[Any], object], argument: object, also_at_commit: bool = False, /
) -> None: ...
def track_slot(descriptor: object, /) -> None: ...
def track_table(actors: table.Table[Any, Any], /) -> None: ...
def set_provisional_shape(shape: Shape, /) -> None: ...
def call_heapq(function: Callable[..., Any], /, *arguments: object) -> Any: ...

PORTABLE_FLOATS: int
SORTED_SETS: int
REVERSED_SETS: int
CHECKED_CALLS: int
TRACKED_WRITES: int
TABLE_ORDER: int
SUM_3_11: int
SUM_3_12: int
SUM_3_14: int
ANY_SUM: int
PYTHON_MINOR_MIN: int
PYTHON_MINOR_MAX: int
DEPTH_MAX: int
CALL_DEPTH_MAX: int
STACK_CALLS_MIN: int

def intercept(
    function: object, mode: int, substitute: Callable[..., Any] | None, only_self: object = ..., /
) -> None: ...
def set_float_tables(floats: bytes, /) -> None: ...
def proves_nearest(name: str, result: float, /, *arguments: float) -> bool: ...
def intercept_power(substitute: Callable[[float, float], float], /) -> None: ...
def if_checked(
    checks: Mapping[str, Callable[..., None]], event: str, details: tuple[Any, ...], /
) -> None: ...
def intercept_set_iteration(sort: Callable[[list[Any]], list[Any]], /) -> None: ...
def intercept_unsorted_sets(reverse: Callable[[list[Any]], list[Any] | None], /) -> None: ...
def refuse_python(reason: str, /) -> NoReturn: ...
def trial_rollback(
    value: object, function: Callable[[], object], get_decimal_context: Callable[[], object], /
) -> None: ...
def with_sorted_sets(function: Callable[[Any], Any], value: object, /) -> Any: ...
def call_with_stack(calls: int, function: Callable[..., Any], /, *arguments: object) -> Any: ...
def swap_call_mode(mode: int, /) -> int: ...
def fail_handler(refusal: BaseException, /) -> None: ...
def with_check(method: Any, cls: type, shapes: dict[str, Any], /) -> Any: ...
def create_in_mode(mode: int, create: Callable[[], object], /) -> Any: ...
def set_by_position(cls: type, names: tuple[str, ...], /) -> None: ...
def convert_instances(
    instances: table.Table[bytes, Any],
    old_class: type,
    new_class: type,
    fields: tuple[tuple[str, bool, object], ...],
    /,
) -> table.Table[bytes, Any]: ...
def keys_before(keys: Mapping[bytes, Any], end: int, count: int, /) -> tuple[list[bytes], int]: ...
def plain_sets(
    commands: list[list[bytes]],
    values: Mapping[bytes, Any],
    deadlines: dict[bytes, int],
    commands_max: int,
    keys_max: int,
    value_bytes_max: int,
    /,
) -> int: ...
def put_event(
    slots: Slots,
    events: RetainedEvents,
    position: Position,
    actor_type: int,
    key: bytes,
    message_id: int,
    version: int,
    time_ns: int,
    body: bytes,
    /,
) -> None: ...

table_sets = plain_sets

# The clients' part; runtime/client/request.py and session.py document it.

class Request:
    number: int
    message_id: int
    version: int
    key: bytes
    body: bytes
    key_type: str
    is_query: bool
    settle: Callable[[Any, Exception | None], Any]
    in_flight: bool
    raw: bool
    filler: bool
    exposed: bool
    reason: str
    full: str
    call: Any
    recording: Any
    settled: bool
    reply: Any
    loop: Any
    deadline_s: float
    overdue: bool
    def __init__(
        self,
        message_id: int,
        key: bytes,
        body: bytes,
        settle: Callable[[Any, Exception | None], Any] | None = None,
        version: int = 0,
        key_type: str = "",
        is_query: bool = False,
    ) -> None: ...
    def __call__(self, reply: Any, error: Exception | None, /) -> None: ...
    def __await__(self) -> Generator[Any]: ...
    def outcome(self) -> Any: ...
    def time_out(self) -> None: ...

class SessionCore:
    id: bytes
    caller: bytes
    dead: Exception | None
    window: int
    frame_bytes_max: int
    opened: bool
    connected_now: bool
    last_request: int
    answered: int
    replies: int
    woken: list[Request]
    _key_bytes_max: int
    _answered_index: int
    _answered_ordinal: int
    _in_flight: int
    _early: set[int]
    _returned: set[int]
    _backlog: list[Request]
    _commands: dict[int, Request]
    _unsent: list[int]
    _query_backlog: list[Request]
    _queries: dict[int, Request]
    _unsent_queries: list[int]
    _last_query: int
    def submit(self, request: Request, /) -> None: ...
    def _admit(self) -> Request | None: ...
    def _frame(self, is_query: bool, accepted: set[tuple[int, str]], /) -> bytes: ...
    def _take(self, data: bytearray, at: int, events: list[Any], frame: type, /) -> int: ...

def encode_request(
    routes: dict[type, Any], key: object, message: object, is_query: bool, /
) -> Request | None: ...
def submit_pairs(
    routes: dict[type, Any],
    items: Iterable[Any],
    append: Callable[[Request], None],
    submit: Callable[[Request], None],
    /,
) -> tuple[Any, ...]: ...
def take_replies(requests: Iterable[Request], replies: list[Any], /) -> None: ...
def wake(requests: list[Request], limit: int, /) -> None: ...
def read_events(
    frames: Iterable[Any], frame: type, event: type, key: type, readers: dict[Any, Any], /
) -> list[Any]: ...
