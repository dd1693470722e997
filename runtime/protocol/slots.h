/* slots: the constants of the protocol: the types of slots, the kinds of log entries, and the sizes
 * of the slots that C reads or writes.
 *
 * A *slot* is one message in a ring, the shared-memory queue between two processes. Its header has its length, its type
 * and a 16-bit *tag*, whose meaning depends on the type.
 *
 * runtime/ defines these constants only here: C includes this file, and slots.py reads it through `_native`.
 * The structs of slots.py, client_frames.py and raft_messages.py describe the fields after the
 * header, and check their sizes against these. actors/protocol/slot_layout.py describes the types from 1 to
 * 26, which clients and actors use too.
 */
#ifndef CFFI_CDEF
#pragma once
#endif

enum wire_type {
    WIRE_PADDING = 0,
    /* between a client and the gateway */
    WIRE_HELLO = 1,
    WIRE_OPEN = 2,
    WIRE_COMMAND = 3,
    WIRE_CLOSE = 4,
    WIRE_QUERY = 5,
    WIRE_SUBSCRIBE = 6,
    WIRE_UNSUBSCRIBE = 7,
    WIRE_PING = 8,
    WIRE_RECALL = 9,
    WIRE_WELCOME = 16,
    WIRE_REPLY = 17,
    WIRE_ANSWER = 18,
    WIRE_EVENT = 19,
    WIRE_SUBSCRIBED = 20,
    WIRE_EVENTS_LOST = 21,
    WIRE_REFUSED = 22,
    WIRE_ERROR = 23,
    WIRE_PONG = 24,
    WIRE_ANSWER_PART = 25,
    WIRE_ROSTER = 26,
    WIRE_PROOF = 27,
    WIRE_SECRET = 28,
    WIRE_PROGRESS = 29,
    WIRE_QUEUED = 30,
    /* between the processes of a replica */
    WIRE_ENTRY = 32,
    WIRE_HARD_STATE = 33,
    WIRE_PERSISTED = 34,
    WIRE_READ = 35,
    WIRE_RECOVERED = 36,
    WIRE_APPLIED = 37,
    WIRE_DRAIN = 38,
    WIRE_SNAPSHOT_CHUNK = 39,
    WIRE_RESTORE = 40,
    WIRE_RAFT_MESSAGE = 41,    /* between replicas as well */
    WIRE_TRUNCATE = 42,
    WIRE_SKIP = 43,
    WIRE_FAILED = 44,
    WIRE_PEER = 45,            /* the first frames of a connection between replicas */
    WIRE_TAKE_SNAPSHOT = 46,
    WIRE_SNAPSHOT_STATE = 47,
    WIRE_DISCARD = 48,
    WIRE_BUILD = 49,           /* to web servers as well, with only the index of an activation */
    WIRE_CONTROL = 50,         /* an operator's request: laid out as COMMAND, numbered as queries */
    WIRE_DISK_SPACE = 51,
    WIRE_SNAPSHOT_BEGUN = 52,
    WIRE_SNAPSHOT_ENDED = 53,
    WIRE_PEERS = 54,
    WIRE_LINK = 55,
    WIRE_READ_DONE = 56,
    WIRE_READ_CHUNK = 57,
    WIRE_CHUNK = 58,
    WIRE_STORE_CHUNK = 59,
    WIRE_RECEIVED = 60,
    WIRE_RESTART = 61,
    WIRE_DIGESTS = 62,
    WIRE_STATE_DIGEST = 63,
    WIRE_REPAIRED = 64,
    WIRE_ASK_ORDINALS = 65,
    WIRE_ORDINALS = 66,
    WIRE_ASK_CULPRIT = 67,
    WIRE_CULPRIT = 68,
    WIRE_SETTLED = 69,
    WIRE_REPLAY_VERDICT = 70,
    WIRE_MEMORY = 71,
    WIRE_JOBS = 90,
    WIRE_TIMER_PACE = 91,
    WIRE_READ_TIME = 92,
    WIRE_FORGETTING = 73,
    WIRE_NEW_SEGMENT = 74,
    WIRE_DAMAGED = 75,
    WIRE_KEEP_STATE = 76
};

/* The tag of a QUEUED slot. A wait for timers is a pause too. */
enum { QUEUE_PAUSED = 1, QUEUE_WAITS_FOR_TIMERS = 2 };

/* Why a request is refused: the low byte of a REFUSED slot's tag. */
enum refusal_reason {
    REFUSED_NOT_LEADER = 1,
    REFUSED_NOT_READY = 2,
    REFUSED_DISK_FULL = 3,
    REFUSED_DRAINING = 4,
    REFUSED_MEMORY_FULL = 5,
    /* The request is in the log of a leader that has stepped down, so it may yet be applied. Only the gateway sees
     * this: a client with a session gets REFUSED_NOT_LEADER, and resends. */
    REFUSED_DEPOSED = 6,
    /* The gateway has dropped a large answer, because the client has yet to read earlier ones. */
    REFUSED_ANSWERS_UNREAD = 7,
    /* The client has recalled the request while it waited for admission. */
    REFUSED_OVERLOADED = 8
};

/* The kinds of log entries; EntryKind in actors/protocol/slot_layout.py says what each does to the state. */
enum entry_kind {
    ENTRY_COMMANDS = 0,
    ENTRY_TERM_START = 1,
    ENTRY_TIME = 2,
    ENTRY_SKIP = 3,
    ENTRY_CONFIGURATION = 4,
    ENTRY_CHECK = 5,
    ENTRY_UPGRADE = 6,
    ENTRY_QUARANTINE = 7,
    ENTRY_BUILD_PART = 8
};

/* Flags in an ENTRY's tag. With either of the first two, logic applies the entry but sends no replies. */
enum entry_tag {
    ENTRY_REPLAY = 1,          /* the entry was in the journal when this replica started */
    ENTRY_SILENT = 2,          /* this replica is not the leader */
    ENTRY_CATCH_UP = 4         /* this replica does not serve yet: logic checks the digest that the entry records */
};

/* The tags of the RAFT_MESSAGEs that C handles; LAYOUTS in raft_messages.py has all of them. */
enum raft_message_tag {
    RAFT_APPEND = 3,
    RAFT_APPEND_REPLY = 4,
    RAFT_HEARTBEAT = 5,
    RAFT_HEARTBEAT_REPLY = 6,
    RAFT_DIGESTS = 10
};

/* The size of a slot's fixed part, before its key, body, text or entries. */
enum {
    WIRE_HEADER_BYTES = 8,
    WIRE_COMMAND_BYTES = 40,   /* also QUERY and CONTROL; the full size of OPEN and CLOSE */
    WIRE_ACTIVATION_BYTES = 16,
    WIRE_REPLY_BYTES = 48,     /* also ANSWER */
    WIRE_EVENT_BYTES = 40,
    WIRE_SUBSCRIBE_BYTES = 56,
    WIRE_SUBSCRIBED_BYTES = 48,
    WIRE_UNSUBSCRIBE_BYTES = 32,
    WIRE_REFUSED_BYTES = 32,
    WIRE_HELLO_BYTES = 32,     /* then the token, if the client has one */
    WIRE_WELCOME_BYTES = 40,
    WIRE_PING_BYTES = 16,
    WIRE_RECALL_BYTES = 40,
    WIRE_QUEUED_BYTES = 40,
    WIRE_ENTRY_BYTES = 40,
    WIRE_HARD_STATE_BYTES = 32,
    WIRE_PERSISTED_BYTES = 32,
    WIRE_APPLIED_BYTES = 32,
    WIRE_DIGESTS_BYTES = 16,
    RAFT_APPEND_BYTES = 64,
    RAFT_APPEND_REPLY_BYTES = 72,
    RAFT_HEARTBEAT_BYTES = 48,
    RAFT_HEARTBEAT_REPLY_BYTES = 40
};

/* What an operator asks for: the tag of a CONTROL slot. */
enum control_operation {
    CONTROL_SNAPSHOT = 1,
    CONTROL_TRANSFER = 2,
    CONTROL_MEMBERS = 3,
    CONTROL_STATUS = 4,
    CONTROL_UPGRADE = 5,
    CONTROL_SKIP = 9
};

/* Offsets and values within the slots of clients. actors/ cannot include this file, so
 * slot_layout.py has them too, and a test compares the two. */
enum {
    WIRE_TAG_AT = 6,
    WIRE_UNANSWERED_AT = 32,   /* in a COMMAND or a QUERY, like the next two */
    WIRE_KEY_LENGTH_AT = 36,
    WIRE_VERSION_AT = 38,
    WIRE_STATUS_AT = 44,       /* in a REPLY or an ANSWER */
    WIRE_STATUS_REJECTED = 1,
    WIRE_STATUS_REPLY_TOO_LARGE = 12,
    WIRE_STATUS_FORBIDDEN = 15,
    WIRE_DETAILS_FOLLOW = 0xff,  /* in a rejection, after the reason (actors/protocol/rejection.py) */
    WIRE_READS_NOTICES = 0xea00, /* in the tag of a PING: the client wants the ROSTER and PROGRESS */
    WIRE_READS_SECRET = 0x1000,  /* likewise: it wants the SECRET for its token */
    WIRE_READS_QUEUED = 0x400,   /* likewise: it wants QUEUED while its requests wait for admission */
    WIRE_READS_BUILD = 0x100,    /* likewise: it wants BUILD when another build becomes active */
    WIRE_RECALL_LAST_AT = 32,
    WIRE_ROSTER_LEADER_AT = 16,
    WIRE_ROSTER_BYTES_MAX = 2048,
    WIRE_DETACH = 1,             /* the tag of an UNSUBSCRIBE that frees its session's route */
    WIRE_FIRST_PART = 1,         /* in the tag of an ANSWER_PART */
    WIRE_SUBSCRIBE_KEY_LENGTH_AT = 50,
    WIRE_SUBSCRIBE_FLAGS_AT = 52,
    WIRE_SUBSCRIBE_FROM_NOW = 1,
    WIRE_SUBSCRIBE_ALL_PRIVATE = 2
};
/* In the field at WIRE_UNANSWERED_AT of a QUERY: the name of a caller follows the body. */
#define WIRE_CALLER_FOLLOWS 0x80000000
/* In the same field of a COMMAND: its token may not act for a caller. */
#define WIRE_WITHOUT_CALLER 0x80000000

/* An upper bound on what an entry needs in the rings `persist` and `apply` besides its body: its
 * header, its padding and the slots that go with it. */
enum { ENTRY_OVERHEAD_BYTES = 64 };
