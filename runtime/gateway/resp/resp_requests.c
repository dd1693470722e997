/* resp_requests: turns the clients' requests into slots for the replica. See resp_connection.h.
 *
 * A *slot* is one message in a ring, the shared-memory queue between two processes. The clients speak RESP, the wire
 * protocol of Redis. `take` gathers what a client has sent into a *batch* of *parts*. A part is one command of the app,
 * consecutive commands of the *cache* (the actor that implements Redis's data types), or replies that the gateway gives
 * itself.
 *
 * A request passes three steps. `next_request` parses it, `take_one` checks it and adds it to a
 * part, and `resp_ask` sends the batch's parts. A client has one batch in flight at a time. A batch
 * ends early where the next request could otherwise run out of order: for example, a write may not
 * follow a query, and an app's command may not follow the cache's.
 *
 * A request's *words* are the command's name and its arguments. A part goes to the replica either as a COMMAND, which
 * is written to the replicated log, or as a QUERY, which only reads. To *pack* is to encode as msgpack.
 *
 * `take_one` gives each request to one of these:
 *
 *   add_queued           a command inside a *transaction*, that is, between MULTI and EXEC; it is kept for EXEC
 *   add_exec             EXEC, which adds the kept commands to the cache's part
 *   add_cache            any other command of the cache
 *   add_app              a command of the app
 *   ask_status           INFO, ROLE and SENTINEL, whose answers depend on who leads
 *   resp_answer_builtin  the other commands that need no actor
 *   refuse, refuse_*     an error; as in Redis, it marks an open transaction as `aborted`, so that its EXEC fails
 */
#include "resp_builtins.h"
#include "authorization.h"
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>

enum {
    OWN_REPLY_BYTES_MAX = 64 * 1024, /* a batch ends once the gateway's own replies in a part exceed this */
    EXEC_BYTES = 48,                 /* room for the words that the gateway adds: "EXEC count watch", or a watch alone */
    QUOTED_MAX = 128,                /* how many of a client's bytes an error repeats */
    INPUT_BYTES_MIN = 16 * 1024      /* an incomplete request of this size is collected by resp_input.c */
};

/* --- the commands by name */

/* Return the bucket that holds the command of this name, in any case, or the empty bucket where it would go. The hash
 * is FNV-1a. */
static struct resp_command **bucket_of(struct resp_server *server, const uint8_t *name,
                                      uint32_t length)
{
    uint32_t hash = 2166136261u;
    for (uint32_t i = 0; i < length; i++)
        hash = (hash ^ (uint8_t)toupper(name[i])) * 16777619u;
    for (uint32_t at = hash;; at++) {
        struct resp_command **bucket = &server->commands[at % (2 * RESP_COMMANDS_MAX)];
        if (!*bucket)
            return bucket;
        if ((*bucket)->name_bytes != length)
            continue;
        uint32_t matched = 0;
        while (matched < length && (*bucket)->name[matched] == (uint8_t)toupper(name[matched]))
            matched++;
        if (matched == length)
            return bucket;
    }
}

int resp_add_command(struct gateway *gateway, int protocol, const struct resp_command *command)
{
    struct resp_server *server = (struct resp_server *)gateway->protocols[protocol];
    struct resp_command **bucket = bucket_of(server, command->name, command->name_bytes);
    if (server->commands_count == RESP_COMMANDS_MAX || *bucket)
        return -1;
    *bucket = malloc(sizeof **bucket);
    if (!*bucket)
        return -1;
    **bucket = *command;
    server->commands_count++;
    return 0;
}

/* Return the command that the current request names, or NULL. */
static const struct resp_command *command_of(struct resp_server *server)
{
    const struct resp_word *name = server->request.words;
    return name->length > sizeof server->commands[0]->name
               ? NULL
               : *bucket_of(server, name->at, name->length);
}

/* --- the life of a connection */

static int open_client(struct gateway *gateway, struct connection *connection)
{
    uint32_t number = (uint32_t)(connection - gateway->connections);
    struct resp_client *client = calloc(1, sizeof *client);
    connection->client = client;
    if (!client || getrandom(client->session, sizeof client->session, 0) != sizeof client->session)
        return WIRE_OUT_OF_MEMORY;
    client->server = (struct resp_server *)connection->protocol;
    client->connection = connection;
    client->session[0] |= 1; /* A session id must not be zero. */
    client->id = ++client->server->clients_count;
    if (!client->server->begun_ns)
        client->server->begun_ns = gateway->now_ns;
    client->command_next = client->query_next = 1;
    /* The cache tells clients' WATCHes apart by number, so the first number is random. It is cut to 62 bits, so that it
     * still fits a signed integer as it counts up. */
    memcpy(&client->watch, client->session, 8);
    client->watch >>= 2;
    client->authenticated = gateway->limits.tokens_count == 0;
    connection->state = CONNECTION_OPEN;
    return routes_bind(&gateway->routes, client->session, number) ? WIRE_FINE
                                                                  : WIRE_TOO_MANY_SESSIONS;
}

static void close_session(struct gateway *gateway, struct connection *connection)
{
    struct resp_client *client = connection->client;
    if (client && client->opened && gateway_close_session(gateway, client->session) == 0)
        client->opened = 0;
}

static uint32_t write_error(uint8_t *at, int error, const char *reason)
{
    if (error == WIRE_STOPPING)
        return 0; /* Clients retry after a hang-up, but would take an error for their next reply. */
    return (uint32_t)snprintf((char *)at, ERROR_BYTES_MAX, "-ERR %s\r\n", reason);
}

static void part_free(struct resp_part *part)
{
    text_free(&part->payload);
    text_free(&part->reply);
}

static void free_client(struct connection *connection)
{
    struct resp_client *client = connection->client;
    if (!client)
        return;
    for (uint32_t at = client->parts_first; at < client->parts_count; at++)
        part_free(&client->parts[at]);
    text_free(&client->queued);
    resp_input_free(&client->input, &client->server->input_bytes);
    free(client);
    connection->client = NULL;
}

/* A client is not read while a part of its batch awaits an answer, or while it leaves too many replies unread. */
int resp_may_read(struct connection *connection)
{
    struct resp_client *client = connection->client;
    client->paused = connection->output_end - connection->output_start >
                     client->server->limits.output_bytes_pause;
    return client->in_flight == 0 && !client->paused;
}

static enum client_wait waits(const struct gateway *gateway, const struct connection *connection)
{
    const struct resp_client *client = connection->client;
    if (!client->in_flight)
        return NOT_WAITING;
    /* Count from the last notice that the leader's queue advances, so that an overload only slows the client down. */
    uint64_t since_ns = connection->queued_ns > client->sent_ns ? connection->queued_ns : client->sent_ns;
    int is_late = gateway->now_ns > since_ns && gateway->now_ns - since_ns > client->server->limits.answer_ns;
    return is_late ? WAITING_TOO_LONG : WAITING;
}

/* --- a batch */

struct resp_batch {
    uint64_t room;            /* the room in the ring, less the OPEN that may precede the slots */
    uint64_t bytes;           /* the size of the slots so far */
    struct resp_part *cache;  /* the cache's commands; no app's command may follow them */
    int queries;            /* there are queries; a command after them might change their results */
};

/* What became of a request: it was handled, it must wait until this batch is answered, or the ring is full. */
enum taken { TAKEN, NEXT_BATCH, NO_ROOM };

static struct resp_part *last_part(struct resp_client *client)
{
    return client->parts_count ? &client->parts[client->parts_count - 1] : NULL;
}

static struct resp_part *new_part(struct resp_client *client, uint8_t state)
{
    struct resp_part *part = &client->parts[client->parts_count++];
    *part = (struct resp_part){.state = state};
    return part;
}

/* Where to write the gateway's own reply, after all earlier replies. */
static struct text *next_reply(struct resp_client *client)
{
    struct resp_part *last = last_part(client);
    if (!last || last->state != PART_ANSWERED)
        last = new_part(client, PART_ANSWERED);
    return &last->reply;
}

/* Answer the request with an error. */
static enum taken refuse(struct resp_client *client, const char *reason)
{
    client->aborted |= client->multi;
    text_print(next_reply(client), "-%s\r\n", reason);
    return TAKEN;
}

/* Answer the request with an error that states the limit which it exceeds. */
static enum taken refuse_beyond(struct resp_client *client, const char *reason, uint32_t bytes_max)
{
    client->aborted |= client->multi;
    text_print(next_reply(client), "-%s: the limit is %u bytes\r\n", reason, bytes_max);
    return TAKEN;
}

static enum taken refuse_unknown(struct resp_client *client, const struct resp_request *request)
{
    struct text quoted = {0};
    struct text *answer = next_reply(client);
    client->aborted |= client->multi;
    for (uint32_t at = 1; at < request->count && quoted.length < QUOTED_MAX; at++) {
        text_add(&quoted, "'", 1);
        text_quote(&quoted, request->words[at].at, request->words[at].length,
                   QUOTED_MAX - quoted.length + 1, 0);
        text_add(&quoted, "' ", 2);
    }
    text_print(answer, "-ERR unknown command '");
    text_quote(answer, request->words[0].at, request->words[0].length, QUOTED_MAX, 0);
    text_print(answer, "', with args beginning with: ");
    text_add(answer, quoted.at, quoted.length);
    text_print(answer, "\r\n");
    text_free(&quoted);
    return TAKEN;
}

/* An upper bound on the request's packed size. The msgpack head of the array, and of each word, has at most 5 bytes. */
static uint32_t packed_bound(const struct resp_request *request)
{
    uint32_t bytes = 5;
    for (uint32_t at = 0; at < request->count; at++)
        bytes += request->words[at].length + 5;
    return bytes;
}

static void pack_command(struct text *to, const struct resp_command *command,
                         const struct resp_request *request)
{
    pack_array(to, request->count);
    pack_binary(to, command->name, command->name_bytes);
    for (uint32_t at = 1; at < request->count; at++)
        pack_binary(to, request->words[at].at, request->words[at].length);
}

/* Pack a number as a word of a command. */
static void pack_number(struct text *to, uint64_t number)
{
    char digits[24];
    pack_binary(to, digits,
                (uint32_t)snprintf(digits, sizeof digits, "%llu", (unsigned long long)number));
}

/* Whether `bytes` more of the cache's commands can join the part that the batch already has for the cache. `room` is
 * the most that one slot holds. */
static int can_join_cache_part(struct resp_client *client, const struct resp_part *part, uint32_t bytes, uint32_t room)
{
    if (part != last_part(client))
        return 0; /* Their replies would overtake those of the later parts. */
    if (bytes > room || part->large)
        return 0; /* A large request is uploaded in pieces, in a part of its own. */
    if (part->selects || part->database != client->database)
        return 0; /* A part names one database, and its transaction's SELECT may yet change the client's. */
    return part->payload.length + bytes <= room;
}

/* Find or start the batch's part for the cache, and reserve `bytes` for more commands in it. `reads` says that these
 * commands only read. `*part` is set only if the result is TAKEN. */
static enum taken reserve_in_cache_part(const struct gateway *gateway, struct resp_client *client,
                                        struct resp_batch *batch, uint32_t bytes, int reads, struct resp_part **part)
{
    const struct resp_limits *limits = &client->server->limits;
    uint32_t room = resp_payload_room(gateway, client->server);
    int is_new_part = !batch->cache;
    int is_large = bytes > room;
    uint64_t new_bytes = is_large ? room : bytes;
    if (is_new_part)
        new_bytes += WIRE_COMMAND_BYTES + limits->key_bytes + BODY_HEAD_BYTES;
    /* A batch has one part for the cache. If these commands cannot join it, they wait for the next batch. */
    if (!is_new_part && !can_join_cache_part(client, batch->cache, bytes, room))
        return NEXT_BATCH;
    if (!reads && batch->queries)
        return NEXT_BATCH;
    if (batch->bytes + new_bytes > batch->room)
        return batch->bytes ? NEXT_BATCH : NO_ROOM;
    if (is_new_part) {
        batch->cache = new_part(client, PART_UNSENT);
        batch->cache->kind = RESP_CACHE;
        batch->cache->type = WIRE_QUERY;
        batch->cache->database = client->database;
        batch->cache->large = (uint8_t)is_large;
    }
    /* The part stays a query until a write joins it. The pieces of a large request are always commands. */
    if (!reads || is_large)
        batch->cache->type = WIRE_COMMAND;
    batch->bytes += new_bytes;
    *part = batch->cache;
    return TAKEN;
}

static int is_cache_command(const struct resp_command *command, const char *name)
{
    return command->kind == RESP_CACHE && strcmp((const char *)command->name, name) == 0;
}

static enum taken add_cache(struct gateway *gateway, struct resp_client *client,
                            struct resp_batch *batch,
                            const struct resp_command *command)
{
    const struct resp_request *request = &client->server->request;
    struct resp_part *part;
    int is_watch = is_cache_command(command, "WATCH");
    int is_unwatch = is_cache_command(command, "UNWATCH");
    if (is_unwatch && !client->watching) {
        text_print(next_reply(client), "+OK\r\n");
        return TAKEN;
    }
    /* A scan (SCAN or HSCAN) returns a few keys and a cursor only if it is sent as a query. In a logged command it would
     * go through all keys at once. So it must not join a part that writes. */
    if (command->scans && batch->cache && batch->cache->type == WIRE_COMMAND)
        return NEXT_BATCH;
    enum taken taken = reserve_in_cache_part(gateway, client, batch, packed_bound(request) + EXEC_BYTES,
                                             (int)command->reads, &part);
    if (taken != TAKEN)
        return taken;
    part->count++;
    batch->queries |= (int)command->scans; /* No write may join it. */
    if (!is_watch && !is_unwatch) {
        pack_command(&part->payload, command, request);
        return TAKEN;
    }
    /* WATCH and UNWATCH get the number of the client's watch as their first argument. A new watch takes a new
     * number. */
    if (!client->watching)
        client->watch++;
    client->watching = (uint8_t)is_watch;
    pack_array(&part->payload, request->count + 1);
    pack_binary(&part->payload, command->name, command->name_bytes);
    pack_number(&part->payload, client->watch);
    for (uint32_t at = 1; at < request->count; at++)
        pack_binary(&part->payload, request->words[at].at, request->words[at].length);
    return TAKEN;
}

/* Keep a command between MULTI and EXEC. */
static enum taken add_queued(struct resp_client *client, const struct resp_command *command)
{
    const struct resp_request *request = &client->server->request;
    int64_t database;
    if (is_cache_command(command, "WATCH")) {
        text_print(next_reply(client), "-ERR WATCH inside MULTI is not allowed\r\n");
        return TAKEN;
    }
    if (!command->queueable)
        return refuse(client, "ERR Command not allowed inside a transaction");
    if (client->queued.length + packed_bound(request) >
        client->server->limits.request_bytes_max - EXEC_BYTES)
        return refuse_beyond(client, "ERR the transaction is too large", client->server->limits.request_bytes_max);
    /* Remember a valid SELECT. resp_replies.c switches the client to that database if the transaction runs. */
    if (command->kind == RESP_BUILTIN && command->builtin == BUILTIN_SELECT &&
        resp_integer(request->words[1].at, request->words[1].length, &database) == 0 &&
        database >= 0 && database < client->server->limits.databases) {
        client->selects = 1;
        client->database_after = (uint32_t)database;
    }
    pack_command(&client->queued, command, request);
    client->queued_count++;
    text_print(next_reply(client), "+QUEUED\r\n");
    return TAKEN;
}

void resp_end_transaction(struct resp_client *client)
{
    client->multi = client->aborted = client->selects = client->watching = 0;
    client->queued_count = 0;
    text_free(&client->queued);
}

/* Handle EXEC. The transaction goes to the cache as "EXEC count [watch]", followed by its queued commands. */
static enum taken add_exec(struct gateway *gateway, struct resp_client *client, struct resp_batch *batch)
{
    if (!client->multi)
        return refuse(client, "ERR EXEC without MULTI");
    if (client->aborted) {
        text_print(next_reply(client),
                   "-EXECABORT Transaction discarded because of previous errors.\r\n");
    } else if (!client->queued_count && !client->watching) {
        text_print(next_reply(client), "*0\r\n");
    } else {
        struct resp_part *part;
        if (client->selects && batch->cache)
            return NEXT_BATCH; /* its reply must come alone, to show whether its SELECT took effect */
        enum taken taken = reserve_in_cache_part(gateway, client, batch, client->queued.length + EXEC_BYTES, 0, &part);
        if (taken != TAKEN)
            return taken;
        pack_array(&part->payload, client->watching ? 3 : 2);
        pack_binary(&part->payload, "EXEC", 4);
        pack_number(&part->payload, client->queued_count);
        if (client->watching)
            pack_number(&part->payload, client->watch);
        text_add(&part->payload, client->queued.at, client->queued.length);
        part->payload.failed |= client->queued.failed;
        part->count += 1 + client->queued_count;
        part->selects = client->selects;
        part->database_after = client->database_after;
    }
    resp_end_transaction(client);
    return TAKEN;
}

/* Ask the replica whether it is the leader, and the cache for its database statistics. */
static enum taken ask_status(struct resp_client *client, struct resp_batch *batch)
{
    const struct resp_request *request = &client->server->request;
    uint64_t slot_bytes = 3 * WIRE_COMMAND_BYTES + BODY_HEAD_BYTES;
    if (batch->cache || batch->bytes + slot_bytes > batch->room)
        return batch->bytes ? NEXT_BATCH : NO_ROOM;
    struct resp_part *part = new_part(client, PART_UNSENT);
    part->kind = RESP_STATUS;
    part->type = WIRE_QUERY;
    /* Keep the request's words in `reply`, each ended by a zero byte, until resp_status.c writes the answer. */
    for (uint32_t at = 0; at < request->count && at < 8; at++) {
        uint32_t length = request->words[at].length < 64 ? request->words[at].length : 64;
        text_add(&part->reply, request->words[at].at, length);
        text_add(&part->reply, "", 1);
    }
    batch->bytes += slot_bytes;
    batch->queries = 1;
    return TAKEN;
}

/* --- the app's commands */

/* Add a command of the app as a part of its own. Its second word is the key of the actor that gets it. */
static enum taken add_app(struct gateway *gateway, struct resp_client *client,
                          struct resp_batch *batch,
                          const struct resp_command *command)
{
    const struct resp_request *request = &client->server->request;
    struct text packed = {0};
    if (batch->cache || (!command->reads && batch->queries))
        return NEXT_BATCH;
    if (request->words[1].length > gateway->limits.key_bytes_max)
        return refuse_beyond(client, "ERR the key is too long", gateway->limits.key_bytes_max);
    const char *reason = resp_pack_arguments(&packed, command, request);
    uint64_t slot_bytes = wire_padded(WIRE_COMMAND_BYTES + (uint64_t)packed.length);
    if (reason) {
        text_free(&packed);
        return refuse(client, reason);
    }
    /* The slot must leave room for the OPEN that may precede it. */
    if (slot_bytes + WIRE_COMMAND_BYTES > gateway_small_frame_bytes(gateway)) {
        text_free(&packed);
        return refuse_beyond(client, "ERR the request is too large", gateway_small_frame_bytes(gateway) - 2 * WIRE_COMMAND_BYTES);
    }
    if (batch->bytes + slot_bytes > batch->room) {
        text_free(&packed);
        return batch->bytes ? NEXT_BATCH : NO_ROOM;
    }
    struct resp_part *part = new_part(client, PART_UNSENT);
    part->kind = RESP_APP;
    part->type = command->reads ? WIRE_QUERY : WIRE_COMMAND;
    part->message_id = (uint16_t)command->message_id;
    part->version = (uint16_t)command->version;
    part->key_bytes = command->key == RESP_INTEGER ? 8 : (uint16_t)request->words[1].length;
    part->payload = packed;
    batch->bytes += slot_bytes;
    batch->queries |= (int)command->reads;
    return TAKEN;
}

/* --- requests */

static int is_allowed_before_auth(const struct resp_command *command)
{
    return command->kind == RESP_BUILTIN &&
           (command->builtin == BUILTIN_AUTH || command->builtin == BUILTIN_HELLO ||
            command->builtin == BUILTIN_QUIT || command->builtin == BUILTIN_RESET);
}

/* Whether a command runs at once between MULTI and EXEC, instead of being queued. */
static int runs_at_once(const struct resp_command *command)
{
    return command->kind == RESP_BUILTIN &&
           (command->builtin == BUILTIN_MULTI || command->builtin == BUILTIN_EXEC ||
            command->builtin == BUILTIN_DISCARD || command->builtin == BUILTIN_QUIT ||
            command->builtin == BUILTIN_RESET);
}

/* A positive arity is the exact number of words, and a negative one the minimum. */
static int has_right_arity(const struct resp_command *command, uint32_t words)
{
    if (command->arity > 0)
        return words == (uint32_t)command->arity;
    if (command->words_max && words > command->words_max)
        return 0;
    return (int64_t)words >= -(int64_t)command->arity;
}

/* Process one complete request. If the result is not TAKEN, nothing has changed. */
static enum taken take_one(struct gateway *gateway, struct resp_client *client,
                           struct resp_batch *batch)
{
    const struct resp_request *request = &client->server->request;
    const struct resp_command *command = command_of(client->server);
    struct resp_part *last = last_part(client);
    int has_long_own_reply = last && last->state == PART_ANSWERED && last->reply.length > OWN_REPLY_BYTES_MAX;
    if (client->parts_count >= RESP_PARTS_MAX - 1 || has_long_own_reply)
        return NEXT_BATCH;
    if (!command && (word_is(request->words, "POST") || word_is(request->words, "HOST:"))) {
        /* This is HTTP, by which a web page could smuggle commands in. Hang up, as Redis does. */
        client->close_after_reply = 1;
        return TAKEN;
    }
    if (!client->authenticated && !(command && is_allowed_before_auth(command)))
        return refuse(client, "NOAUTH Authentication required.");
    if (!command)
        return refuse_unknown(client, request);
    client->last_command = command;
    client->server->commands_done++;
    /* A foreign command is one of Redis that the cache lacks. Its only field names the missing feature. */
    if (command->kind == RESP_FOREIGN) {
        client->aborted |= client->multi;
        text_print(next_reply(client),
                   "-ERR unknown command '%s': there are strings, hashes, transactions and scripts "
                   "here, and no %s\r\n",
                   (const char *)command->name, (const char *)command->fields[0].name);
        return TAKEN;
    }
    if (!has_right_arity(command, request->count)) {
        client->aborted |= client->multi;
        wrong_arity(next_reply(client), request->words);
        return TAKEN;
    }
    int may_write = (command->kind == RESP_CACHE || command->kind == RESP_APP) && !command->reads;
    if (may_write && connection_lacks(gateway, client->connection) & RIGHT_COMMANDS)
        return refuse(client, "NOPERM the token has the role read, and this command may write");
    if (client->multi && !runs_at_once(command))
        return add_queued(client, command);
    if (command->kind == RESP_BUILTIN && command->builtin == BUILTIN_SELECT && batch->cache)
        return NEXT_BATCH;
    /* PING and ECHO join the cache's commands that directly precede them, so that they do not end the batch. */
    int follows_cache_part = batch->cache && batch->cache == last;
    if (command->kind == RESP_CACHE || (command->queueable && follows_cache_part))
        return add_cache(gateway, client, batch, command);
    if (command->kind == RESP_APP)
        return add_app(gateway, client, batch, command);
    if (command->builtin == BUILTIN_EXEC)
        return add_exec(gateway, client, batch);
    if (command->builtin == BUILTIN_INFO || command->builtin == BUILTIN_ROLE ||
        command->builtin == BUILTIN_SENTINEL)
        return ask_status(client, batch);
    resp_answer_builtin(gateway, client, command->builtin, next_reply(client));
    return TAKEN;
}

/* --- receiving */

/* Parse the next request, which begins at `at`, into `server->request`. Returns a resp_state.
 *
 * Most requests are parsed where they lie. A long one arrives over many reads, so its bytes are moved to
 * `client->input`, and are added to `*used`. If that request exceeds a limit, the result is RESP_READY without any
 * words, and `input->refused` has the error. */
static int next_request(struct resp_client *client, const uint8_t *at, uint64_t length,
                        uint64_t *used)
{
    struct resp_server *server = client->server;
    struct resp_input *input = &client->input;
    const struct resp_input_limits limits = {
        server->limits.request_bytes_max, server->limits.word_bytes_max,
        server->limits.requests_bytes_max, &server->input_bytes,
    };
    if (!input->begun) {
        int state = resp_parse(&server->request, at, length);
        /* Only a long, incomplete array is moved to the client's input. Anything else is parsed in place. */
        if (state != RESP_INCOMPLETE || length < INPUT_BYTES_MIN || at[0] != '*')
            return state;
        if (!client->authenticated) {
            snprintf(server->request.error, sizeof server->request.error,
                     "Protocol error: unauthenticated bulk length");
            return RESP_BROKEN;
        }
    }
    if (!input->complete)
        *used += resp_input_add(input, &limits, at, length);
    if (!input->complete)
        return RESP_INCOMPLETE;
    if (input->refused)
        return RESP_READY;
    int state = resp_parse(&server->request, input->text.at, input->text.length);
    if (state == RESP_INCOMPLETE) {
        snprintf(server->request.error, sizeof server->request.error,
                 "Protocol error: invalid length");
        state = RESP_BROKEN;
    }
    return state;
}

/* Process the `bytes` of input in the gateway's scratch buffer, and return how many were used. The
 * outer loop makes one batch in each turn, and the inner one adds one request. A further batch
 * follows only if the last has left nothing in flight. */
static uint64_t take(struct gateway *gateway, struct connection *connection, uint64_t bytes,
                     struct destination *to)
{
    struct resp_client *client = connection->client;
    struct resp_request *request = &client->server->request;
    struct resp_input *input = &client->input;
    uint64_t used = 0;
    /* First send the parts that are left over. No new batch begins while any of them is unanswered. */
    if (!resp_may_read(connection))
        return 0;
    if (client->parts_count) {
        int has_sent_all = resp_ask(gateway, connection, to) == 0;
        if (!has_sent_all || client->in_flight)
            return 0;
    }
    while (connection->state == CONNECTION_OPEN && (used < bytes || input->complete) &&
           resp_may_read(connection)) {
        uint64_t room = to->room - to->bytes;
        struct resp_batch batch = {
            .room = room > WIRE_COMMAND_BYTES ? room - WIRE_COMMAND_BYTES : 0};
        enum taken taken = TAKEN;
        int state = RESP_READY;
        while (!client->close_after_reply && (used < bytes || input->complete)) {
            state = next_request(client, gateway->scratch + used, bytes - used, &used);
            if (state != RESP_READY)
                break;
            if (input->exceeded)
                refuse_beyond(client, input->refused, input->exceeded);
            else if (input->refused)
                refuse(client, input->refused);
            else if (request->count)
                taken = take_one(gateway, client, &batch);
            if (taken != TAKEN)
                break;
            /* `next_request` has already counted the bytes of a request that was collected in `input`. */
            if (input->begun)
                resp_input_free(input, &client->server->input_bytes);
            else
                used += request->bytes;
            gateway->report.frames_in++;
        }
        if (state == RESP_BROKEN) {
            text_print(next_reply(client), "-ERR %s\r\n", request->error);
            gateway->report.errors++;
            client->close_after_reply = 1;
        }
        if (taken == NO_ROOM)
            connection->stalled = 1;
        resp_ask(gateway, connection, to);
        resp_send_replies(gateway, connection);
        if (taken == NO_ROOM || state == RESP_INCOMPLETE)
            break;
    }
    return used;
}

/* --- the protocol */

static void free_server(const struct client_protocol *protocol)
{
    struct resp_server *server = (struct resp_server *)protocol;
    for (uint32_t at = 0; at < 2 * RESP_COMMANDS_MAX; at++)
        free(server->commands[at]);
    free(server->request.words);
    free(server->request.arena);
    free(server);
}

int resp_open(struct gateway *gateway, const struct resp_limits *limits)
{
    struct resp_server *server = calloc(1, sizeof *server);
    if (!server)
        return -1;
    server->protocol = (struct client_protocol){
        .idle_ns = limits->idle_ns ? limits->idle_ns : UINT64_MAX,
        .open = open_client,
        .take = take,
        .deliver = resp_deliver,
        .write_error = write_error,
        .may_read = resp_may_read,
        .waits = waits,
        .output_sent = resp_output_sent,
        .deposed = resp_deposed,
        .closed = close_session,
        .release = free_client,
        .free = free_server,
    };
    server->limits = *limits;
    server->request.request_bytes_max = limits->request_bytes_max;
    server->request.words_max = WORDS_MAX; /* Untouched pages cost no memory. */
    server->request.words = malloc(server->request.words_max * sizeof *server->request.words);
    server->request.arena = malloc(INLINE_BYTES_MAX);
    int number = server->request.words && server->request.arena
                     ? gateway_add_protocol(gateway, &server->protocol)
                     : -1;
    if (number < 0)
        free_server(&server->protocol);
    return number;
}
