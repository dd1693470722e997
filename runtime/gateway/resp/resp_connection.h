/* resp_connection: connections that speak Redis's protocol, RESP2 or RESP3.
 *
 * The *gateway* is the process that owns the replica's sockets. A *slot* is one message in a ring,
 * the shared-memory queue between two processes. A COMMAND goes through the replicated log, and a
 * QUERY does not. The *cache* is an actor that implements Redis's strings and hashes.
 *
 * This is a client_protocol. It does no I/O and runs in one thread; whatever a client sends, it
 * neither crashes nor exceeds its limits (I10).
 *
 * Requests are handled in batches. A batch is what has arrived, within limits, and the next one
 * begins when all of it is answered. So answers are in order, a connection sees its own writes, and
 * a read is never overtaken by a later write. If a client sends more, it waits in the socket, or
 * in read_ahead.c.
 *
 * A batch has parts. The commands for the cache (actors/cache) go to the replica as one slot, a
 * QUERY if all of them only read, else a COMMAND, and come back as one reply. A command of the app
 * is a slot of its own. Commands that need no actor are answered in the gateway (resp_builtins.h).
 *
 *   part      ANSWERED: its reply waits for the replies of earlier parts
 *             SENT: its slot is in the replica
 *             UNSENT: its slot must be sent, or sent again, when there is room
 *
 * So a whole pipeline costs one session check, one log entry, one reply and one dispatch. What
 * remains is the cache's own work: 0.6 µs of Python for an INCR. The price is that a batch takes
 * as long as its slowest part. If the replies do not fit into one answer, the actor returns those
 * that do, and the gateway sends the other commands again.
 *
 * A request too large for one slot is sent as consecutive Pieces. The rest of a long reply is
 * fetched with More, as fast as the client reads it.
 *
 * INFO, ROLE and SENTINEL ask the replica whether it leads (resp_status.c). Redis clients
 * look for the leader only when they connect, so a former leader closes their connections, and so
 * does a follower that has refused a command.
 *
 * Each client has a leftfold session. It is opened with the first COMMAND and closed when the
 * client disconnects. A request is sent again, under a new number, only if the answer says that it
 * was not applied. So it is either applied or answered with an error, never both. A client that
 * loses its connection cannot know whether its last request was applied; if it sends it again on a
 * new connection, it may be applied twice.
 */
#ifndef CFFI_CDEF
#pragma once
#include "client_protocol.h"
#include "resp_codec.h"
#include "resp_input.h"
#include "resp_lift.h"
#endif

enum resp_command_kind {
    RESP_BUILTIN = 0, RESP_CACHE = 1, RESP_APP = 2,
    RESP_FOREIGN = 3,  /* a Redis command for types that the cache does not have */
    RESP_STATUS = 4    /* only for parts: whether this replica leads */
};
enum resp_value {
    RESP_TEXT = 0, RESP_BYTES = 1, RESP_INTEGER = 2, RESP_REAL = 3, RESP_BOOLEAN = 4
};

enum resp_builtin {
    BUILTIN_PING = 1, BUILTIN_ECHO, BUILTIN_SELECT, BUILTIN_HELLO, BUILTIN_CLIENT, BUILTIN_COMMAND,
    BUILTIN_CONFIG, BUILTIN_INFO, BUILTIN_AUTH, BUILTIN_QUIT, BUILTIN_MULTI, BUILTIN_EXEC,
    BUILTIN_DISCARD, BUILTIN_RESET, BUILTIN_ROLE, BUILTIN_SENTINEL, BUILTIN_SAVE, BUILTIN_BGSAVE,
    BUILTIN_SHUTDOWN
};

struct resp_field { uint32_t name_bytes, value; uint8_t name[64]; };

/* One command that clients may send. */
struct resp_command {
    uint8_t name[32];    /* upper case */
    uint32_t name_bytes;
    int32_t arity;       /* words, name included; negative: at least that many */
    uint32_t words_max;  /* 0: no limit */
    uint32_t kind;
    uint32_t reads;      /* whether it only reads */
    uint32_t scans;      /* takes one step in a query, but all of them in a command of the log */
    uint32_t queueable;  /* allowed between MULTI and EXEC */
    uint32_t builtin;    /* an enum resp_builtin, if `kind` is RESP_BUILTIN */
    uint32_t message_id, version;
    uint32_t key;        /* an enum resp_value: the type of the first argument, the actor's key */
    uint32_t fields_count;
    struct resp_field fields[16];
};

struct resp_limits {
    uint32_t request_bytes_max;   /* of a request, and of a transaction */
    uint32_t word_bytes_max;      /* of one of its words */
    uint64_t requests_bytes_max;  /* of all large requests that are arriving */
    uint32_t databases;           /* 0: there is no cache */
    uint32_t output_bytes_pause;  /* no new batch while more bytes than this are queued */
    uint32_t execute_id, execute_version, read_id, read_version;
    uint32_t piece_id, piece_version, more_id, more_version;
    uint32_t key_bytes;           /* the key of the cache's actor */
    uint8_t key[16];
    uint64_t answer_ns;           /* the longest wait for an answer of the replica */
    uint64_t idle_ns;
};

struct gateway;
/* Add RESP to the gateway's protocols. Returns its number, or -1: there is no memory. */
int resp_open(struct gateway *gateway, const struct resp_limits *limits);
/* Add a command that clients may send. Returns -1 if the name exists or there are too many. */
int resp_add_command(struct gateway *gateway, int protocol, const struct resp_command *command);
/* Another replica serves leftfold's clients at `serves`, and Redis clients at `resp`; both are
 * host:port. An empty `resp` removes it. */
void resp_set_peer(struct gateway *gateway, int protocol, const char *serves, const char *resp);

#ifndef CFFI_CDEF
enum {
    BODY_HEAD_BYTES = 96, /* at most, of what precedes the commands or the piece in a body */
    RESP_PARTS_MAX = 32, RESP_COMMANDS_MAX = 1024, RESP_NAME_MAX = 64, RESP_PEERS_MAX = 16,
    RESP_ADDRESS_MAX = 80
};
enum resp_part_state { PART_ANSWERED, PART_SENT, PART_UNSENT };

struct resp_part {
    uint8_t state, kind;
    uint8_t reopened;      /* the session had expired, and was opened again for this part */
    uint8_t large;         /* the payload goes in pieces */
    uint8_t begun;         /* the client has a part of a reply */
    uint8_t selects;       /* a transaction that selects `database_after` */
    uint16_t type;         /* WIRE_COMMAND or WIRE_QUERY */
    uint16_t sent_type;    /* of the slot in flight */
    uint16_t message_id, version;
    uint16_t key_bytes;    /* of the actor's key, which precedes the body */
    uint32_t database, database_after;
    uint32_t count;        /* the number of cache commands in `payload` */
    uint32_t sent, piece;  /* of a large payload: the bytes that arrived, and those in flight */
    uint64_t request;
    uint64_t rest;         /* names the rest of a long reply, which is fetched next */
    uint64_t done;         /* the commands that this reply answers */
    struct text payload;   /* key and body, or the cache's commands */
    struct text reply;     /* what is to be sent next */
    struct resp_lift lift; /* converts the replies to RESP3 */
};

struct resp_client {
    struct resp_server *server;
    struct connection *connection;
    uint8_t session[16];
    uint64_t id;             /* the answer to CLIENT ID */
    /* The request numbers for the next COMMAND and the next QUERY. */
    uint64_t command_next, query_next;
    uint64_t confirmed;      /* all commands up to this number are answered */
    uint64_t sent_ns;        /* when the batch was sent to the replica */
    uint8_t opened, close_after_reply, authenticated; /* `opened`: its leftfold session is open */
    uint8_t resp3;           /* the client has asked for RESP3 with HELLO 3 */
    uint8_t paused;          /* not read, because it has not read its replies */
    uint8_t multi, aborted;  /* between MULTI and EXEC; a command there was refused */
    uint8_t watching;        /* there was a WATCH since the last EXEC */
    uint8_t selects;         /* the transaction selects a database */
    uint8_t name_bytes, name[RESP_NAME_MAX];
    uint32_t database, database_after;
    uint64_t watch;          /* the number of the client's current watch */
    const struct resp_command *last_command;
    uint32_t queued_count;
    struct text queued;      /* the packed commands between MULTI and EXEC */
    struct resp_input input; /* a large request that is arriving */
    /* The first unfinished part, the end of the batch, and the parts that are SENT. */
    uint32_t parts_first, parts_count, in_flight;
    struct resp_part parts[RESP_PARTS_MAX];
};

/* The addresses of another replica, for leftfold clients and for Redis clients. */
struct resp_peer { char serves[RESP_ADDRESS_MAX], resp[RESP_ADDRESS_MAX]; };

/* What all RESP clients of a gateway share. */
struct resp_server {
    struct client_protocol protocol;
    struct resp_limits limits;
    struct resp_command *commands[RESP_COMMANDS_MAX * 2];  /* open addressing by name */
    uint32_t commands_count;
    struct resp_request request;                           /* the request that is being handled */
    struct resp_peer peers[RESP_PEERS_MAX];
    uint64_t input_bytes;                                  /* of all `resp_client.input` */
    uint64_t clients_count, commands_done;                 /* since the start */
    uint64_t begun_ns, rate_ns, rate_done, rate;           /* for INFO */
};

/* resp_replies.c */
void resp_deliver(struct gateway *gateway, struct connection *connection, const uint8_t *slot);
void resp_output_sent(struct gateway *gateway, struct connection *connection);
void resp_deposed(struct gateway *gateway, struct connection *connection);
/* Send the replies up to the first part without one. When all parts are answered, the batch
 * ends. */
void resp_send_replies(struct gateway *gateway, struct connection *connection);
/* Answer all commands of the part with this error. */
void resp_fail_part(struct gateway *gateway, struct connection *connection, struct resp_part *part,
                    const char *code, const uint8_t *reason, uint32_t length);

/* resp_requests.c */
int resp_may_read(struct connection *connection);
void resp_end_transaction(struct resp_client *client);

/* resp_slots.c */
/* The maximum size of a part's payload in one slot. */
uint32_t resp_payload_room(const struct gateway *gateway, const struct resp_server *server);
/* Send the UNSENT parts in order. Returns 0, or -1 if there is no room for all of them, or no
 * memory. */
int resp_ask(struct gateway *gateway, struct connection *connection, struct destination *to);

/* resp_arguments.c */
/* Pack the request for an app's actor: key and body. Returns NULL, or the error. */
const char *resp_pack_arguments(struct text *to, const struct resp_command *command,
                                const struct resp_request *request);
#endif
