/* connections: the connections of the gateway's clients.
 *
 * The *gateway* is the process that owns the replica's sockets. A *slot* is one message in a ring, the shared-memory
 * queue between two processes. A *frame* is one message on a socket. A *session* is a client's numbered series of
 * requests, which outlives its connections. *Consensus* is the process that runs Raft, and the *roster* is its list of
 * the members and the leader. Labels such as I10 are invariants in ARCHITECTURE.md.
 *
 * Receiving: the connection's protocol (client_protocol.h) turns the received bytes into slots for the replica, and
 * writes these to a destination: the claimed part of a ring. Bytes whose slot does not fit stay in a buffer of the
 * connection, its *leftover*. The connection is not read again until they have been taken, so a full ring slows the
 * clients down.
 *
 * Sending: each answer goes to the connection that last used its session. An event goes once to
 * every connection that has a live subscription for it. At intervals, PROGRESS tells subscribers how
 * far the events have got, so that a quiet subscription can resume from a recent position.
 * BUILD tells web servers where the events of another build begin.
 *
 * Guarantees: whatever a client sends, the gateway neither crashes nor exceeds its limits (I10). If
 * a client breaks a rule or does not read, the gateway sends it what is queued and an error with
 * the reason, and closes the connection after a bounded time. Nothing blocks.
 *
 * connections.c does no I/O and reads no clock. So tests can open connections without a socket, and
 * use gateway_feed and gateway_output instead. sockets.c adds epoll, accept, recv and send;
 * delivery.c distributes answers and events. All of it runs in one thread.
 *
 *   state     meaning, and what follows
 *   GREETING  accepted; OPEN once the protocol has identified the client
 *   OPEN      in use; CLOSING when the client breaks a rule, DONE when it disconnects
 *   CLOSING   the error is sent, then the write side is shut; input is discarded
 *   DONE      the next gateway_flush closes the socket and frees the memory
 */
#ifndef CFFI_CDEF
#pragma once
#include "client_protocol.h"
#include "session_routes.h"
#include "event_subscribers.h"
#include "stream.h"
#include "wire.h"
#endif

struct gateway;

/* What a request may need, besides a known token (authorization.h). tokens.py has the roles. */
enum right { RIGHT_COMMANDS = 1, RIGHT_CALLERS = 2, RIGHT_WORK = 4, RIGHT_OPERATE = 8 };

/* A secret that a client may present, and the role that it confers. */
struct client_token {
    uint32_t length;
    uint8_t bytes[64];
    uint32_t lacks;             /* the rights that its role does not have */
    uint32_t reason_length, denial_length;
    uint8_t reason[160];        /* the text of a refusal */
    uint8_t denial[176];        /* the same as the body of the system request `Denied` */
    uint8_t secret[48];         /* the SECRET frame for its clients */
};

/* An operator's request, or any request that was refused. */
struct audited_request {
    uint32_t token;             /* its index in gateway_limits */
    uint32_t permitted;
    uint32_t length;
    uint8_t frame[320];         /* as much of it as fits */
};

/* What a client has sent in place of its token (runtime/protocol/member_proof.py). */
struct challenge {
    uint32_t connection, generation;
    uint8_t bytes[57];          /* the mark, the key's id, the nonce and the signature */
};

#define TIMED_REQUESTS_MAX 8192

/* The time from the arrival of `count` requests to their answers (request_times.c). */
struct latency {
    uint64_t took_ns;
    uint32_t count, is_query;
};

struct gateway_limits {
    uint32_t connections_max;
    uint32_t sessions_max;
    uint32_t subscriptions_max;
    uint32_t frame_bytes_max;
    uint32_t key_bytes_max;
    uint32_t output_bytes_max;  /* queued for one connection; an error may exceed it */
    uint64_t hello_ns;          /* the longest time from accept to HELLO */
    uint64_t idle_ns;           /* the longest silence of a client; 0: no limit */
    uint64_t linger_ns;         /* the longest time from the error to the close */
    uint8_t welcome[40];        /* the WELCOME frame */
    uint64_t seed[2];           /* random seeds of the hash tables */
    uint32_t tokens_count;      /* 0: no token is needed; else a client must send one of these */
    struct client_token tokens[72];
    uint8_t open_secret[48];    /* the SECRET frame if no token is needed */
    uint8_t system_command_needs[256], system_query_needs[256];  /* rights, by request number */
    uint16_t denial_number;     /* of the system request `Denied` */
    uint16_t query_as_number, live_query_number;  /* of those that hold a query of the app */
};

enum { ACCEPTED_CLIENTS_MAX = 64 };
struct accepted_client {
    int fd;
    uint32_t connection;
};

/* The state of the gateway, for its caller to read between calls. */
struct gateway_report {
    /* The current state. */
    uint64_t listening;          /* bit i: clients of protocol i may be waiting to be accepted */
    uint64_t python_sockets;     /* the epoll of python_sockets.py is readable */
    uint64_t links;              /* bit i: WATCH_LINK + i is readable */
    uint64_t ready;              /* not 0: a connection has something to receive */
    uint64_t sessions_to_close;  /* sessions of disconnected clients, still to be closed */
    uint64_t dirty;              /* connections with bytes to send, or to be closed */
    uint64_t blocked;            /* gateway_receive stopped because the ring was full */
    uint64_t drained;            /* a DRAIN slot has arrived */
    uint64_t connections;        /* GREETING or OPEN */
    uint64_t closing;            /* CLOSING or DONE */
    uint64_t sessions;
    uint64_t subscriptions;
    uint64_t output_bytes;       /* queued for all connections */
    /* Totals since the start. */
    uint64_t accepted;
    uint64_t closed;
    uint64_t errors;    /* connections closed with an error, slow_readers among them */
    uint64_t slow_readers;
    uint64_t turned_away;
    uint64_t tls_failed;
    uint64_t frames_in;
    uint64_t bytes_in;
    uint64_t frames_out;
    uint64_t bytes_out;
    uint64_t events_out;
    uint64_t unrouted;  /* answers for sessions that have no connection now */
    /* The caller consumes them by setting `measured` to 0. */
    uint64_t measured;
    struct latency latencies[TIMED_REQUESTS_MAX];
    /* The requests for the audit log. The caller consumes them by setting both counts to 0. */
    uint64_t audited, unaudited;
    struct audited_request audit[512];
    /* The caller answers each with gateway_prove, and then sets `challenged` to 0. */
    uint64_t challenged;
    struct challenge challenges[512];
    struct accepted_client clients[ACCEPTED_CLIENTS_MAX];  /* those of the last gateway_accept */
};

struct gateway *gateway_new(const struct gateway_limits *limits);
void gateway_free(struct gateway *gateway);
struct gateway_report *gateway_report(struct gateway *gateway);

/* connections.c */

/* Protocols are numbered in the order in which they are added. The first is leftfold's own. */
enum { FRAME_PROTOCOL = 0 };

/* Add a connection for a connected non-blocking socket, or for none (fd -1). Returns its number, or
 * -1: there are too many. */
int64_t gateway_open(struct gateway *gateway, int fd, int protocol, uint64_t now_ns);
/* Process these bytes as if they had come from the socket. Returns the bytes of slots written. */
int64_t gateway_feed(struct gateway *gateway, uint32_t number, const uint8_t *bytes,
                     uint64_t length, uint8_t *destination, uint64_t room, uint64_t now_ns);
/* Deliver a run of complete slots to the connections. Returns the bytes delivered: all, or those
 * before the first slot for other replicas (RAFT_MESSAGE, PEERS), which is the caller's to deliver.
 * -1: the run is malformed, which is a bug of ours. */
int64_t gateway_deliver(struct gateway *gateway, const uint8_t *run, uint64_t bytes,
                        uint64_t now_ns);
/* Close the connections that have exceeded hello_ns, idle_ns or linger_ns, and send the notices
 * that are due. */
void gateway_expire(struct gateway *gateway, uint64_t now_ns);
/* Close all connections, with an error saying that the replica is stopping. */
void gateway_stop(struct gateway *gateway, uint64_t now_ns);
/* For connections without a socket: read the queued output, and remove `length` bytes of it. */
const uint8_t *gateway_output(struct gateway *gateway, uint32_t number, uint64_t *length);
void gateway_sent(struct gateway *gateway, uint32_t number, uint64_t length);
int gateway_state(struct gateway *gateway, uint32_t number);

/* frame_connection.c */

/* Answer the challenge at this index of the report with a PROOF, or refuse it if `length` is 0. */
void gateway_prove(struct gateway *gateway, uint32_t index, const uint8_t *frame, uint32_t length);

/* authorization.c */

/* Replace the tokens with those of `limits`, which must have at least one. Open connections
 * get the new role of their token, or are closed if it is gone. */
void gateway_set_tokens(struct gateway *gateway, const struct gateway_limits *limits);

/* sockets.c */

/* What a watched descriptor belongs to. */
enum watched_descriptor {
    WATCH_LISTENER = 0,  /* plus the protocol's number, up to 7 */
    WATCH_DOORBELL = 8,
    WATCH_PYTHON_SOCKETS = 9,
    WATCH_LINK = 16      /* plus the link's position in struct loop, up to 63 */
};
/* Watch a descriptor; gateway_report tells when it is readable. Listeners and the doorbell are
 * edge-triggered, the others level-triggered. Returns 0 or -errno. */
int gateway_watch(struct gateway *gateway, int fd, int tag);
int gateway_unwatch(struct gateway *gateway, int fd);
/* Sleep until a descriptor is ready, for at most `timeout_ms`; -1: without limit. Returns the
 * number of events, or -errno. */
int gateway_wait(struct gateway *gateway, int timeout_ms);
/* Accept some of the waiting clients. Returns how many it has listed in gateway_report, or -errno if the system refuses the first. */
int gateway_accept(struct gateway *gateway, int listener, int protocol, uint64_t now_ns);
/* Give this new connection TLS, which then belongs to it. NULL closes the connection. */
void gateway_secure(struct gateway *gateway, uint32_t connection, struct tls *tls);
/* Answer whatever this new connection sends with WIRE_OTHER_USER. */
void gateway_distrust(struct gateway *gateway, uint32_t connection);
/* Add a connection that speaks leftfold's own protocol, for a connected non-blocking socket of any
 * kind, and watch it. Returns its number, or -1: then the caller keeps the socket. */
int64_t gateway_adopt(struct gateway *gateway, int fd, uint64_t now_ns);
/* Advance a few TLS handshakes, and read once from every ready connection. Returns the bytes of
 * slots written. */
int64_t gateway_receive(struct gateway *gateway, uint8_t *destination, uint64_t room,
                        uint64_t now_ns);
/* Send the queued output, and release the connections that are DONE. */
void gateway_flush(struct gateway *gateway);

#ifndef CFFI_CDEF
enum {
    RECEIVE_BYTES_MAX = 128 * 1024,
    SMALL_FRAME_BYTES_MAX = 64 * 1024,
    SPARE_CONNECTIONS = 64,       /* for clients beyond connections_max, which get an error */
    PROTOCOLS_MAX = 8,
    SESSIONS_TO_CLOSE_MAX = 4096  /* the replica expires any others */
};
enum connection_state {
    CONNECTION_FREE = 0, CONNECTION_GREETING, CONNECTION_OPEN, CONNECTION_CLOSING, CONNECTION_DONE
};

/* An event's position, as in an EVENT slot and a PROGRESS frame. */
struct event_position { uint64_t index; uint32_t ordinal, number; };

struct connection {
    int fd;
    struct tls *tls;                   /* NULL: it has no TLS */
    uint32_t generation;               /* tells apart the connections that use one number in turn */
    uint8_t state;
    uint8_t readable, writable, hangup;  /* what the last epoll events reported */
    uint8_t in_ready, in_dirty, in_handshakes;  /* whether it is in the gateway's queue of that name */
    uint8_t is_unanswered;               /* it waits for its TLS handshake to begin */
    uint8_t stalled;                     /* the first slot of its leftover had no room */
    uint8_t forget, shut; /* its sessions and subscriptions have yet to be removed; its write side is shut */
    uint8_t token;                       /* 1 + the index of the token that it presented, or 0 */
    uint8_t reads_notices;               /* it gets each new ROSTER, and PROGRESS while it has subscriptions */
    uint8_t reads_queued;                /* it gets QUEUED */
    uint8_t reads_build;                 /* it gets BUILD */
    uint8_t has_large_output;            /* a large frame was queued since `output` was last empty */
    uint8_t is_distrusted;               /* another user has made it, and the replica has no tokens */
    uint8_t has_challenged;              /* its first HELLO held a challenge */
    uint32_t reserved_bytes;             /* the length of the large frame in its leftover, or 0 */
    uint64_t reserved_ns;                /* when that frame began to arrive */
    uint32_t leftover_bytes;
    uint8_t *leftover;                   /* received bytes that the protocol has not taken yet */
    uint64_t queued_ns;                  /* when it was last known to wait in a queue that advances */
    /* Input that was read ahead (read_ahead.c); it follows the leftover. */
    struct queued_input *first_input, *last_input;
    uint8_t *output;
    uint32_t output_start, output_end, output_capacity;
    uint32_t parts_bytes;
    struct queued_frame *first_part, *last_part;  /* of large answers; not yet in `output` */
    uint64_t since_ns;                   /* when it was accepted, began TLS, or began CLOSING */
    uint64_t received_ns;
    uint64_t event_serial;               /* the last event that was sent on it */
    struct event_position progress;      /* of the last PROGRESS that was sent on it */
    struct connection *older, *newer;    /* its neighbors, while it is unanswered */
    const struct client_protocol *protocol;
    void *client;                        /* the protocol's data */
};

/* A circular queue of connection numbers. */
struct queue { uint32_t *numbers; uint32_t head, count, capacity; };

/* The requests that are being timed. Pairs have the commands first, and then the queries. */
struct request_times {
    uint64_t ids[TIMED_REQUESTS_MAX];  /* 0: the place is free */
    struct timed_request { uint64_t arrived_ns; uint32_t count; } requests[TIMED_REQUESTS_MAX];
    struct timed_request *latest[2];   /* NULL once it is answered */
    uint32_t unplaced[2]; /* requests that found their place taken, and share the next timed request's time */
    uint32_t waiting;
};

struct gateway {
    struct gateway_limits limits;
    struct gateway_report report;
    struct connection *connections;
    uint32_t capacity;        /* connections_max + SPARE_CONNECTIONS */
    uint32_t used;            /* the numbers from 0 that were ever used */
    /* Connections that are unused; that have input; that have output or must be closed. */
    struct queue freed, ready, dirty;
    struct queue handshakes;  /* in place of `ready`, for TLS handshakes that have begun */
    struct connection *newest_unanswered;
    struct routes routes;
    struct subscriptions subscriptions;
    const struct client_protocol *protocols[PROTOCOLS_MAX];
    int protocols_count;
    uint8_t (*sessions_to_close)[16];
    uint8_t *scratch;         /* the leftover of a connection, and the bytes read after it */
    uint64_t scratch_bytes;   /* its capacity */
    uint64_t read_ahead_bytes;  /* of all connections */
    uint64_t reserved_bytes;    /* for large frames, of all connections */
    uint64_t event_serial;           /* counts the events, so that a connection gets each only once */
    struct event_position progress;  /* all events up to here have been delivered */
    uint64_t progress_ns;     /* when the subscribers were last told */
    uint64_t progress_bytes;  /* of the events since then */
    uint64_t now_ns;
    uint64_t retained_bytes;  /* retained events for one subscriber, still to come */
    uint32_t retained_number, retained_generation;
    struct connection *parts_receiver;  /* of the large answer that is arriving; NULL: it is dropped */
    uint32_t parts_generation;
    uint8_t roster[WIRE_ROSTER_BYTES_MAX];  /* the last ROSTER; zeros until there is one */
    uint64_t roster_ns;       /* when consensus last sent it */
    uint8_t led_last;         /* the last leader that a roster named was this replica */
    uint64_t dismiss_ns;      /* when to dismiss a former leader's clients once more; 0: never */
    int epoll;
    struct request_times request_times;
};

/* Memory for slots to the replica. */
struct destination { uint8_t *at; uint64_t room, bytes; };

/* For the protocols */

/* The longest frame that needs no reservation (large_frames.c). */
static inline uint32_t gateway_small_frame_bytes(const struct gateway *gateway)
{
    uint32_t limit = gateway->limits.frame_bytes_max;
    return limit < SMALL_FRAME_BYTES_MAX ? limit : SMALL_FRAME_BYTES_MAX;
}

/* Add a protocol, which gateway_free frees. Returns its number, or -1: there are too many. */
int gateway_add_protocol(struct gateway *gateway, const struct client_protocol *protocol);
/* Close the session of a client that has disconnected: send CLOSE when the ring has room. Returns
 * 0, or -1: too many are waiting. */
int gateway_close_session(struct gateway *gateway, const uint8_t *session);
/* Queue bytes for the client. If too many are queued already, close it as a slow reader. */
void connection_send(struct gateway *gateway, struct connection *connection, const uint8_t *bytes,
                     uint32_t length);
/* Close the connection after sending its queued output and this wire_error. */
void connection_fail(struct gateway *gateway, struct connection *connection, int error);
/* Close the connection after sending its queued output. */
void connection_hang_up(struct gateway *gateway, struct connection *connection);
/* Mark the connection as having bytes to read, or a leftover to take again. */
void connection_make_ready(struct gateway *gateway, struct connection *connection);
/* Start measuring the latency of this COMMAND or QUERY. */
void gateway_time_request(struct gateway *gateway, const uint8_t *slot);

/* Between connections.c, sockets.c and delivery.c */

void queue_push(struct queue *queue, uint32_t number);
void queue_push_front(struct queue *queue, uint32_t number);
uint32_t queue_pop(struct queue *queue);
void gateway_write_closes(struct gateway *gateway, struct destination *to);
void gateway_count_ready(struct gateway *gateway);
void connection_make_dirty(struct gateway *gateway, struct connection *connection);
void connection_done(struct gateway *gateway, struct connection *connection);
int connection_may_read(struct connection *connection);
/* How many bytes may be read at once into scratch, after the connection's leftover. */
uint64_t connection_input_room(const struct gateway *gateway, const struct connection *connection);
void connection_take(struct gateway *gateway, struct connection *connection, uint64_t bytes,
                     struct destination *to);
void connection_flush(struct gateway *gateway, struct connection *connection);
/* Whether the socket holds unread bytes. */
int connection_has_unread(struct gateway *gateway, struct connection *connection);
void connection_consume_output(struct gateway *gateway, struct connection *connection,
                               uint64_t bytes);
void connection_release(struct gateway *gateway, struct connection *connection);

/* delivery.c */

/* If consensus has stopped repeating its roster, tell the clients that there is no leader here. */
void gateway_expire_roster(struct gateway *gateway);
/* Send PROGRESS to the subscribers that have not heard of the current position. */
void gateway_send_progress(struct gateway *gateway);
/* Call gateway_send_progress, if enough time or enough events have passed. */
void gateway_send_due_progress(struct gateway *gateway);

/* handshakes.c */

/* The client has sent a part of its TLS handshake, or has room for ours. */
void connection_queue_handshake(struct gateway *gateway, struct connection *connection);
void connection_drop_handshake(struct gateway *gateway, struct connection *connection);
/* Close a connection whose TLS has failed. */
void connection_fail_tls(struct gateway *gateway, struct connection *connection);
void gateway_advance_handshakes(struct gateway *gateway);

/* request_times.c */

/* End the measurement that this REPLY, ANSWER or REFUSED belongs to, if there is one. */
void gateway_time_answer(struct gateway *gateway, const uint8_t *slot);
void gateway_expire_request_times(struct gateway *gateway);

/* read_ahead.c */

/* Whether the client's socket is full of output, and its protocol takes no input meanwhile. */
int connection_waits_for_reader(struct connection *connection);
/* Read once from such a client, and keep the bytes. If there were any, it becomes ready again. */
void connection_read_ahead(struct gateway *gateway, struct connection *connection);
/* Move up to `room` of the kept bytes to `to`. Returns their number. */
uint64_t connection_take_ahead(struct gateway *gateway, struct connection *connection, uint8_t *to,
                               uint64_t room);
void connection_drop_ahead(struct gateway *gateway, struct connection *connection);

/* large_frames.c */

/* Frames beyond SMALL_FRAME_BYTES_MAX share a budget of memory. */
/* Reserve room for the frame that begins the leftover, if it is large. Returns a wire_error. */
int connection_reserve_frame(struct gateway *gateway, struct connection *connection, uint32_t length);
void connection_end_reservation(struct gateway *gateway, struct connection *connection);
/* Whether its large frame must give up its room to others. */
int connection_has_late_frame(const struct gateway *gateway, const struct connection *connection);
/* How many bytes may be queued for it now. */
uint64_t connection_output_limit(const struct gateway *gateway, const struct connection *connection);

/* answer_parts.c */

/* Returns 0, or -1: the slot is malformed. */
int gateway_deliver_part(struct gateway *gateway, const uint8_t *slot);
/* Move queued parts to the output, as far as that stays short. */
void connection_send_parts(struct gateway *gateway, struct connection *connection);
void connection_drop_parts(struct gateway *gateway, struct connection *connection);
#endif
