"""Type stubs for the compiled module `leftfold.runtime._native`, following the headers that
pyproject.toml lists for it."""

from typing import Any, Final, Self

class CData:
    """A C pointer, array or struct, with the fields that the header declares."""

    def __len__(self) -> int: ...
    def __int__(self) -> int: ...
    def __getitem__(self, index: int) -> Any: ...
    def __setitem__(self, index: int, value: Any) -> None: ...
    def __getattr__(self, name: str) -> Any: ...
    def __setattr__(self, name: str, value: Any) -> None: ...
    def __add__(self, index: int) -> CData: ...
    def __enter__(self) -> Self: ...
    def __exit__(self, *raised: object) -> None: ...

class FFI:
    """The parts of cffi's ffi object that we use."""

    NULL: Final[CData]
    errno: int

    def new(self, kind: str, value: object = ...) -> CData: ...
    def new_allocator(self, *, should_clear_after_alloc: bool) -> Any: ...
    def sizeof(self, kind: str) -> int: ...
    def addressof(self, library: object, name: str) -> CData: ...
    def cast(self, kind: str, value: object) -> CData: ...
    def gc(self, value: CData, destructor: Any) -> CData: ...
    def release(self, value: CData) -> None: ...
    def buffer(self, value: CData, size: int = ...) -> memoryview: ...
    def string(self, value: CData) -> bytes: ...
    def unpack(self, value: CData, length: int) -> Any: ...
    def from_buffer(self, *arguments: Any, require_writable: bool = ...) -> CData: ...
    def memmove(self, to: object, source: object, size: int) -> None: ...

class Lib:
    """The functions and constants."""

    WIRE_PADDING: Final[int]
    WIRE_HELLO: Final[int]
    WIRE_OPEN: Final[int]
    WIRE_COMMAND: Final[int]
    WIRE_CLOSE: Final[int]
    WIRE_QUERY: Final[int]
    WIRE_SUBSCRIBE: Final[int]
    WIRE_UNSUBSCRIBE: Final[int]
    WIRE_PING: Final[int]
    WIRE_WELCOME: Final[int]
    WIRE_REPLY: Final[int]
    WIRE_ANSWER: Final[int]
    WIRE_EVENT: Final[int]
    WIRE_SUBSCRIBED: Final[int]
    WIRE_EVENTS_LOST: Final[int]
    WIRE_REFUSED: Final[int]
    WIRE_ERROR: Final[int]
    WIRE_PONG: Final[int]
    WIRE_ANSWER_PART: Final[int]
    WIRE_PROOF: Final[int]
    WIRE_SECRET: Final[int]
    WIRE_PROGRESS: Final[int]
    WIRE_RECALL: Final[int]
    WIRE_QUEUED: Final[int]
    WIRE_ROSTER: Final[int]
    WIRE_ROSTER_BYTES_MAX: Final[int]
    WIRE_ENTRY: Final[int]
    WIRE_HARD_STATE: Final[int]
    WIRE_PERSISTED: Final[int]
    WIRE_READ: Final[int]
    WIRE_RECOVERED: Final[int]
    WIRE_APPLIED: Final[int]
    WIRE_DRAIN: Final[int]
    WIRE_SNAPSHOT_CHUNK: Final[int]
    WIRE_RESTORE: Final[int]
    WIRE_RAFT_MESSAGE: Final[int]
    WIRE_TRUNCATE: Final[int]
    WIRE_SKIP: Final[int]
    WIRE_FAILED: Final[int]
    WIRE_TAKE_SNAPSHOT: Final[int]
    WIRE_SNAPSHOT_STATE: Final[int]
    WIRE_DISCARD: Final[int]
    WIRE_BUILD: Final[int]
    WIRE_CONTROL: Final[int]
    WIRE_DISK_SPACE: Final[int]
    WIRE_SNAPSHOT_BEGUN: Final[int]
    WIRE_SNAPSHOT_ENDED: Final[int]
    WIRE_PEER: Final[int]
    WIRE_PEERS: Final[int]
    WIRE_LINK: Final[int]
    WIRE_READ_DONE: Final[int]
    WIRE_READ_CHUNK: Final[int]
    WIRE_CHUNK: Final[int]
    WIRE_STORE_CHUNK: Final[int]
    WIRE_RECEIVED: Final[int]
    WIRE_RESTART: Final[int]
    WIRE_DIGESTS: Final[int]
    WIRE_STATE_DIGEST: Final[int]
    WIRE_REPAIRED: Final[int]
    WIRE_ASK_ORDINALS: Final[int]
    WIRE_ORDINALS: Final[int]
    WIRE_ASK_CULPRIT: Final[int]
    WIRE_CULPRIT: Final[int]
    WIRE_SETTLED: Final[int]
    WIRE_REPLAY_VERDICT: Final[int]
    WIRE_MEMORY: Final[int]
    WIRE_JOBS: Final[int]
    WIRE_TIMER_PACE: Final[int]
    WIRE_READ_TIME: Final[int]
    WIRE_FORGETTING: Final[int]
    WIRE_NEW_SEGMENT: Final[int]
    WIRE_KEEP_STATE: Final[int]
    WIRE_DAMAGED: Final[int]
    CONTROL_SNAPSHOT: Final[int]
    CONTROL_TRANSFER: Final[int]
    CONTROL_MEMBERS: Final[int]
    CONTROL_STATUS: Final[int]
    CONTROL_UPGRADE: Final[int]
    CONTROL_SKIP: Final[int]
    ENTRY_COMMANDS: Final[int]
    ENTRY_TERM_START: Final[int]
    ENTRY_TIME: Final[int]
    EXEMPT_MESSAGES_MAX: Final[int]
    METHOD_NAME_BYTES: Final[int]
    WAIT_NOT_SET: Final[int]
    QUEUE_PAUSED: Final[int]
    QUEUE_WAITS_FOR_TIMERS: Final[int]
    ENTRY_SKIP: Final[int]
    ENTRY_CONFIGURATION: Final[int]
    ENTRY_CHECK: Final[int]
    ENTRY_UPGRADE: Final[int]
    ENTRY_QUARANTINE: Final[int]
    ENTRY_BUILD_PART: Final[int]
    ENTRY_REPLAY: Final[int]
    ENTRY_SILENT: Final[int]
    ENTRY_CATCH_UP: Final[int]
    RAFT_APPEND: Final[int]
    RAFT_APPEND_REPLY: Final[int]
    RAFT_HEARTBEAT: Final[int]
    RAFT_HEARTBEAT_REPLY: Final[int]
    RAFT_DIGESTS: Final[int]
    WIRE_HEADER_BYTES: Final[int]
    WIRE_COMMAND_BYTES: Final[int]
    WIRE_REPLY_BYTES: Final[int]
    WIRE_EVENT_BYTES: Final[int]
    WIRE_SUBSCRIBE_BYTES: Final[int]
    WIRE_SUBSCRIBED_BYTES: Final[int]
    WIRE_UNSUBSCRIBE_BYTES: Final[int]
    WIRE_REFUSED_BYTES: Final[int]
    REFUSED_NOT_LEADER: Final[int]
    REFUSED_NOT_READY: Final[int]
    REFUSED_DISK_FULL: Final[int]
    REFUSED_DRAINING: Final[int]
    REFUSED_MEMORY_FULL: Final[int]
    REFUSED_DEPOSED: Final[int]
    REFUSED_ANSWERS_UNREAD: Final[int]
    REFUSED_OVERLOADED: Final[int]
    WIRE_HELLO_BYTES: Final[int]
    WIRE_WELCOME_BYTES: Final[int]
    WIRE_PING_BYTES: Final[int]
    WIRE_ENTRY_BYTES: Final[int]
    WIRE_HARD_STATE_BYTES: Final[int]
    WIRE_PERSISTED_BYTES: Final[int]
    WIRE_APPLIED_BYTES: Final[int]
    WIRE_DIGESTS_BYTES: Final[int]
    RAFT_APPEND_BYTES: Final[int]
    RAFT_APPEND_REPLY_BYTES: Final[int]
    RAFT_HEARTBEAT_BYTES: Final[int]
    RAFT_HEARTBEAT_REPLY_BYTES: Final[int]
    ENTRY_OVERHEAD_BYTES: Final[int]
    WIRE_VERSION: Final[int]
    WIRE_NO_HELLO: Final[int]
    WIRE_WRONG_VERSION: Final[int]
    WIRE_WRONG_CLUSTER: Final[int]
    WIRE_UNKNOWN_TYPE: Final[int]
    WIRE_BAD_LENGTH: Final[int]
    WIRE_ZERO_SESSION: Final[int]
    WIRE_BAD_KEY: Final[int]
    WIRE_TOO_MANY_SESSIONS: Final[int]
    WIRE_TOO_MANY_SUBSCRIPTIONS: Final[int]
    WIRE_SLOW_READER: Final[int]
    WIRE_IDLE: Final[int]
    WIRE_TOO_MANY_CONNECTIONS: Final[int]
    WIRE_STOPPING: Final[int]
    WIRE_OUT_OF_MEMORY: Final[int]
    WIRE_BAD_TOKEN: Final[int]
    WIRE_FORBIDDEN: Final[int]
    WIRE_TOO_MANY_LARGE_FRAMES: Final[int]
    RIGHT_COMMANDS: Final[int]
    RIGHT_CALLERS: Final[int]
    RIGHT_WORK: Final[int]
    RIGHT_OPERATE: Final[int]
    WIRE_TOKEN_BYTES_MAX: Final[int]
    RESP_BUILTIN: Final[int]
    RESP_CACHE: Final[int]
    RESP_APP: Final[int]
    RESP_FOREIGN: Final[int]
    WATCH_LISTENER: Final[int]
    FRAME_PROTOCOL: Final[int]
    WATCH_DOORBELL: Final[int]
    LOOP_PYTHON_SOCKETS: Final[int]
    LOOP_BULK: Final[int]
    LOOP_SEND: Final[int]
    LOOP_ACCEPT: Final[int]
    LOOP_DUE: Final[int]
    LOOP_DRAINED: Final[int]
    LOOP_INTERRUPTED: Final[int]
    LOOP_BROKEN: Final[int]
    LOOP_MALFORMED: Final[int]
    LOOP_CHALLENGE: Final[int]
    LOOP_AUDIT: Final[int]
    LOOP_LINK: Final[int]
    LOOP_LINKS_MAX: Final[int]
    TLS_OPEN: Final[int]
    TLS_ROOM_BYTES_MIN: Final[int]
    WATCH_LINK: Final[int]
    MESSAGE_TAGS: Final[int]
    MESSAGE_NO_TAIL: Final[int]
    MESSAGE_ENTRIES: Final[int]
    MESSAGE_BYTES: Final[int]
    WATCH_PYTHON_SOCKETS: Final[int]

    def wire_check(
        self, frame: bytes | CData, available: int, frame_bytes_max: int, key_bytes_max: int, /
    ) -> int: ...
    def wire_split_ingress(self, separation: CData, /) -> int: ...
    BATCH_BROKEN: Final[int]
    BATCH_BELL: Final[int]
    RECORD_HEADER_BYTES: Final[int]
    def record_seal(self, header: CData, seed: int, offset: int, /) -> None: ...
    def crc32_of(self, crc: int, bytes: CData, size: int, /) -> int: ...
    def record_read(self, header: CData, bytes: CData, seed: int, offset: int, /) -> int: ...
    def batch_take(self, batch: CData, /) -> int: ...
    def batch_run(self, batch: CData, limits: CData, spin_ns: int, timeout_ns: int, /) -> int: ...
    ENTRY_IO_EGRESS: Final[int]
    ENTRY_IO_APPLIED: Final[int]
    ENTRY_IO_BROKEN: Final[int]
    def entry_io_take(self, io: CData, /) -> int: ...
    def entry_io_open(self, io: CData, /) -> None: ...
    def entry_io_give(self, io: CData, outputs: bytes, size: int, /) -> int: ...
    def shm_table_fits(self, calls: CData, /) -> int: ...
    def batch_crc(self, crc: int, bytes: CData, size: int, /) -> int: ...
    LEADER_WRITES: Final[int]
    LEADER_READS: Final[int]
    LEADER_READ_LAG_NS: Final[int]
    LEADER_PEERS: Final[int]
    LEADER_FLIGHTS: Final[int]
    LEADER_DUE: Final[int]
    LEADER_OTHER: Final[int]
    LEADER_FULL: Final[int]
    LEADER_SIGNAL: Final[int]
    LEADER_BROKEN: Final[int]
    def leader_run(self, leading: CData, until_ns: int, spin_ns: int, /) -> int: ...
    def group_commit_synced(
        self, group: CData, now_ns: int, sync_ns: int, count: int, size: int, waiting: int, /
    ) -> None: ...
    def group_commit_wanted(self, group: CData, now_ns: int, waiting: int, /) -> int: ...
    def request_kind(self, slot: bytes, /) -> int: ...
    def request_cost_ns(self, costs: CData, kind: int, now_ns: int, /) -> int: ...
    def request_costs_begin(self, costs: CData, now_ns: int, /) -> None: ...
    def request_costs_applied(
        self, costs: CData, index: int, body: CData, size: int, began_ns: int, now_ns: int, /
    ) -> None: ...
    def request_costs_set_outlook(self, costs: CData, deadlines: CData, /) -> None: ...
    def any_request_follows_timers(self, timers: CData, run: bytes, size: int, /) -> int: ...
    def fair_queue_hold_from(self, queue: CData, from_ns: int, /) -> None: ...
    def request_costs_own_turn(self, costs: CData, began_ns: int, now_ns: int, /) -> None: ...
    def request_costs_answered(
        self, costs: CData, run: CData, size: int, began_ns: int, now_ns: int, /
    ) -> None: ...
    def work_add(
        self, work: CData, costs: CData, run: bytes, size: int, now_ns: int, /
    ) -> None: ...
    def work_ahead_room_ns(self, ahead: CData, now_ns: int, /) -> int: ...
    def work_ahead_fits(self, ahead: CData, split: CData, work: CData, now_ns: int, /) -> int: ...
    def work_ahead_add(self, ahead: CData, work: CData, index: int, now_ns: int, /) -> None: ...
    def work_ahead_is_paused(self, ahead: CData, now_ns: int, /) -> int: ...
    def work_ahead_is_holding(self, ahead: CData, /) -> int: ...
    def work_ahead_clear(self, ahead: CData, /) -> None: ...
    def fair_queue_new(self, costs: CData, bytes_max: int, seed: int, /) -> CData: ...
    def fair_queue_free(self, queue: CData, /) -> None: ...
    def fair_queue_take(self, queue: CData, split: CData, now_ns: int, /) -> int: ...
    def fair_queue_give(
        self, queue: CData, split: CData, work: CData, room_ns: int, now_ns: int, /
    ) -> int: ...
    def fair_queue_longest_wait_ns(self, queue: CData, now_ns: int, /) -> int: ...
    def fair_queue_refusals(self, queue: CData, to: CData, room: int, /) -> int: ...
    def fair_queue_notices(
        self, queue: CData, notice: CData, to: CData, room: int, now_ns: int, /
    ) -> int: ...
    def wire_fold(self, fold: CData, /) -> int: ...
    def wire_refuse(self, refusal: CData, /) -> int: ...
    def wire_tally_frames(self, tally: CData, frames: bytes | CData, size: int, /) -> int: ...
    def gateway_new(self, limits: CData, /) -> CData: ...
    def gateway_free(self, gateway: CData, /) -> None: ...
    def resp_open(self, gateway: CData, limits: CData, /) -> int: ...
    def resp_set_peer(
        self, gateway: CData, protocol: int, serves: bytes, resp: bytes, /
    ) -> None: ...
    def resp_add_command(self, gateway: CData, protocol: int, command: CData, /) -> int: ...
    def gateway_report(self, gateway: CData, /) -> CData: ...
    def gateway_open(self, gateway: CData, fd: int, protocol: int, now_ns: int, /) -> int: ...
    def gateway_feed(
        self,
        gateway: CData,
        number: int,
        received: bytes | CData,
        length: int,
        destination: CData,
        room: int,
        now_ns: int,
        /,
    ) -> int: ...
    def gateway_deliver(
        self, gateway: CData, run: bytes | CData, length: int, now_ns: int, /
    ) -> int: ...
    def gateway_adopt(self, gateway: CData, fd: int, now_ns: int, /) -> int: ...
    def gateway_secure(self, gateway: CData, connection: int, tls: CData, /) -> None: ...
    def tls_new(self, fd: int, engine: int, /) -> CData: ...
    def gateway_distrust(self, gateway: CData, connection: int, /) -> None: ...
    def gateway_set_tokens(self, gateway: CData, limits: CData, /) -> None: ...
    def gateway_prove(self, gateway: CData, index: int, frame: bytes, length: int, /) -> None: ...
    def gateway_expire(self, gateway: CData, now_ns: int, /) -> None: ...
    def gateway_stop(self, gateway: CData, now_ns: int, /) -> None: ...
    def gateway_output(self, gateway: CData, number: int, length: CData, /) -> CData: ...
    def gateway_sent(self, gateway: CData, number: int, length: int, /) -> None: ...
    def gateway_state(self, gateway: CData, number: int, /) -> int: ...
    def gateway_watch(self, gateway: CData, fd: int, what: int, /) -> int: ...
    def gateway_unwatch(self, gateway: CData, fd: int, /) -> int: ...
    def gateway_wait(self, gateway: CData, timeout_ms: int, /) -> int: ...
    def gateway_accept(
        self, gateway: CData, listener: int, protocol: int, now_ns: int, /
    ) -> int: ...
    def gateway_receive(
        self, gateway: CData, destination: CData, room: int, now_ns: int, /
    ) -> int: ...
    def forwarder_new(self, frame_bytes_max: int, read_bytes_max: int) -> CData: ...
    def forwarder_free(self, forwarder: CData) -> None: ...
    def raft_message_is_valid(
        self, layouts: CData, slot: bytes, size: int, source: int, target: int
    ) -> int: ...
    def loop_run(self, gateway: CData, loop: CData) -> int: ...
    def gateway_flush(self, gateway: CData, /) -> None: ...
    FOLLOWER_WRITES: Final[int]
    FOLLOWER_REPLIES: Final[int]
    FOLLOWER_PERSISTED: Final[int]
    FOLLOWER_APPLIED: Final[int]
    FOLLOWER_RECEIVE: Final[int]
    FOLLOWER_DONE: Final[int]
    FOLLOWER_DUE: Final[int]
    FOLLOWER_OTHER: Final[int]
    FOLLOWER_FULL: Final[int]
    FOLLOWER_SIGNAL: Final[int]
    FOLLOWER_BROKEN: Final[int]
    def follower_step(self, following: CData, now_ns: int, /) -> int: ...
    def follower_run(self, following: CData, until_ns: int, spin_ns: int, /) -> int: ...

ffi: FFI
lib: Lib
