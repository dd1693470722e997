/* resp_clients: answers Redis's CLIENT command, which names, lists and closes the connections of
 * Redis clients.
 *
 * The replies follow Redis's formats, with constants for the fields that mean nothing here. `resp_client_command`, at the
 * end, picks the subcommand. A request's `words` are CLIENT, the subcommand, and its arguments. */
#include "resp_clients.h"
#include "connections.h"
#include "resp_builtins.h"
#include <stdio.h>

int resp_set_name(struct resp_client *client, const struct resp_word *name, struct text *answer)
{
    for (uint32_t i = 0; i < name->length; i++) {
        if (name->at[i] >= '!' && name->at[i] <= '~')
            continue;
        text_print(answer,
                   "-ERR Client names cannot contain spaces, newlines or special characters.\r\n");
        return -1;
    }
    if (name->length > RESP_NAME_MAX) {
        text_print(answer, "-ERR Client names have at most %d characters.\r\n", RESP_NAME_MAX);
        return -1;
    }
    client->name_bytes = (uint8_t)name->length;
    memcpy(client->name, name->at, name->length);
    return 0;
}

void resp_other_subcommand(struct text *answer, const struct resp_word *subcommand,
                           const char *command, const char *supported)
{
    if (word_is(subcommand, "HELP")) {
        text_print(answer, "*2\r\n+%s <subcommand> [<arg> ...]. Subcommands are:\r\n", command);
        text_print(answer, "+%s\r\n", supported);
        return;
    }
    text_print(answer, "-ERR unknown subcommand '");
    text_quote(answer, subcommand->at, subcommand->length, 128, 0);
    text_print(answer, "'. Try %s HELP.\r\n", command);
}

/* --- the list */

/* Write the line that describes one client in CLIENT LIST and CLIENT INFO. */
static void write_client(const struct gateway *gateway, const struct connection *connection,
                         struct text *lines)
{
    const struct resp_client *client = connection->client;
    char address[RESP_ADDRESS_MAX], own[RESP_ADDRESS_MAX], command[33] = "NULL";
    const struct resp_command *last = client->last_command;
    resp_write_address(connection, 0, address);
    resp_write_address(connection, 1, own);
    /* Copy the last command's name in lower case, with a terminating zero. */
    for (uint32_t at = 0; last && at <= last->name_bytes && at < sizeof command; at++) {
        uint8_t letter = at < last->name_bytes ? last->name[at] : 0;
        command[at] = (char)(letter >= 'A' ? letter | 0x20 : letter); /* 0x20 is ASCII's bit for lower case. */
    }
    text_print(lines, "id=%llu addr=%s laddr=%s fd=%d name=%.*s age=%llu idle=%llu flags=%s db=%u",
               (unsigned long long)client->id, address, own, connection->fd, client->name_bytes,
               (const char *)client->name,
               (unsigned long long)((gateway->now_ns - connection->since_ns) / 1000000000u),
               (unsigned long long)((gateway->now_ns - connection->received_ns) / 1000000000u),
               client->multi ? "x" : "N", client->database);
    text_print(lines,
               " sub=0 psub=0 ssub=0 multi=%d qbuf=%u qbuf-free=0 argv-mem=0 multi-mem=%u obl=0 oll=0"
               " omem=%u tot-mem=%u events=r cmd=%s user=default redir=-1 resp=%d\n",
               client->multi ? (int)client->queued_count : -1,
               connection->leftover_bytes + client->input.text.length, client->queued.length,
               connection->output_end - connection->output_start,
               connection->output_capacity + client->queued.capacity + client->input.text.capacity,
               command, client->resp3 ? 3 : 2);
}

/* The next Redis client connection from `*number` on, or NULL. */
static struct connection *next_client(struct gateway *gateway, const struct resp_client *client,
                                      uint32_t *number)
{
    while (*number < gateway->used) {
        struct connection *connection = &gateway->connections[(*number)++];
        if (connection->state == CONNECTION_OPEN && connection->client &&
            connection->protocol == &client->server->protocol)
            return connection;
    }
    return NULL;
}

/* Selects the clients for LIST and KILL. */
struct filter {
    const struct resp_word *ids, *address, *own_address;
    uint32_t ids_count;
    /* `matches_none`: it asks for a type or user that no client here has. */
    int matches_none, skips_me;
};

/* Whether the word is the address of the connection's local end (if `own`), or else of its remote end. */
static int is_address(const struct resp_word *word, const struct connection *connection, int own)
{
    char address[RESP_ADDRESS_MAX];
    resp_write_address(connection, own, address);
    return strlen(address) == word->length && memcmp(address, word->at, word->length) == 0;
}

/* Whether the filter selects this connection. `me` is the client that has sent the command. */
static int fits(const struct filter *filter, const struct connection *connection,
                const struct resp_client *me)
{
    const struct resp_client *client = connection->client;
    int64_t id;
    int matches_id = filter->ids_count == 0;
    for (uint32_t at = 0; at < filter->ids_count; at++)
        if (resp_integer(filter->ids[at].at, filter->ids[at].length, &id) == 0 && (uint64_t)id == client->id)
            matches_id = 1;
    if (!matches_id || filter->matches_none)
        return 0;
    if (filter->skips_me && client == me)
        return 0;
    if (filter->address && !is_address(filter->address, connection, 0))
        return 0;
    return !filter->own_address || is_address(filter->own_address, connection, 1);
}

/* Read one pair of option and value. Returns 0, or -1 for a syntax error. */
static int read_filter(struct filter *filter, const struct resp_word *option)
{
    const struct resp_word *value = option + 1;
    int64_t ignored;
    if (word_is(option, "ID") && resp_integer(value->at, value->length, &ignored) == 0)
        filter->ids = value, filter->ids_count = 1;
    else if (word_is(option, "ADDR"))
        filter->address = value;
    else if (word_is(option, "LADDR"))
        filter->own_address = value;
    else if (word_is(option, "TYPE") && (word_is(value, "MASTER") || word_is(value, "REPLICA") ||
                                         word_is(value, "SLAVE") || word_is(value, "PUBSUB")))
        filter->matches_none = 1;
    else if (word_is(option, "USER"))
        filter->matches_none |= !word_is(value, "DEFAULT");
    else if (word_is(option, "SKIPME") && (word_is(value, "YES") || word_is(value, "NO")))
        filter->skips_me = word_is(value, "YES");
    else if (word_is(option, "TYPE") && word_is(value, "NORMAL"))
        return 0; /* Every client here is of this type. */
    else
        return -1;
    return 0;
}

/* CLIENT LIST [ID id ... | TYPE type] */
static void list_clients(struct gateway *gateway, const struct resp_client *client,
                         const struct resp_request *request, struct text *answer)
{
    const struct resp_word *words = request->words;
    struct filter filter = {0};
    struct text lines = {0};
    uint32_t number = 0;
    int is_valid = request->count == 2;
    if (request->count > 3 && word_is(&words[2], "ID")) {
        filter.ids = &words[3];
        filter.ids_count = request->count - 3;
        is_valid = 1;
    } else if (request->count == 4 && word_is(&words[2], "TYPE")) {
        is_valid = read_filter(&filter, &words[2]) == 0;
    }
    if (!is_valid) {
        text_print(answer, "-ERR syntax error\r\n");
        return;
    }
    for (struct connection *other; (other = next_client(gateway, client, &number));)
        if (fits(&filter, other, client))
            write_client(gateway, other, &lines);
    text_bulk(answer, lines.at, lines.length);
    answer->failed |= lines.failed;
    text_free(&lines);
}

/* CLIENT KILL has two forms. With one argument, that is an address, and the reply is OK. With pairs
 * of options, the reply is a count. */
static void kill_clients(struct gateway *gateway, struct resp_client *client,
                         const struct resp_request *request, struct text *answer)
{
    int has_options = request->count > 3;
    struct filter filter = {.skips_me = has_options};
    uint32_t number = 0, killed = 0;
    if (request->count == 3)
        filter.address = &request->words[2];
    for (uint32_t at = 2; has_options && at < request->count; at += 2) {
        if (at + 1 == request->count || read_filter(&filter, &request->words[at]) != 0) {
            text_print(answer, "-ERR syntax error\r\n");
            return;
        }
    }
    for (struct connection *other; (other = next_client(gateway, client, &number));) {
        if (!fits(&filter, other, client))
            continue;
        killed++;
        if (other->client == client)
            client->close_after_reply = 1;
        else
            connection_hang_up(gateway, other);
    }
    if (has_options)
        text_print(answer, ":%u\r\n", killed);
    else
        text_print(answer, killed ? "+OK\r\n" : "-ERR No such client\r\n");
}

void resp_client_command(struct gateway *gateway, struct resp_client *client, struct text *answer)
{
    const struct resp_request *request = &client->server->request;
    const struct resp_word *words = request->words;
    if (word_is(&words[1], "SETNAME") && request->count == 3) {
        if (resp_set_name(client, &words[2], answer) == 0)
            text_print(answer, "+OK\r\n");
    } else if (word_is(&words[1], "GETNAME") && request->count == 2) {
        if (client->name_bytes)
            text_bulk(answer, client->name, client->name_bytes);
        else
            text_print(answer, client->resp3 ? "_\r\n" : "$-1\r\n");
    } else if (word_is(&words[1], "ID") && request->count == 2) {
        text_print(answer, ":%llu\r\n", (unsigned long long)client->id);
    } else if (word_is(&words[1], "INFO") && request->count == 2) {
        struct text line = {0};
        uint32_t number = 0;
        for (struct connection *other; (other = next_client(gateway, client, &number));)
            if (other->client == client)
                write_client(gateway, other, &line);
        text_bulk(answer, line.at, line.length);
        answer->failed |= line.failed;
        text_free(&line);
    } else if (word_is(&words[1], "LIST")) {
        list_clients(gateway, client, request, answer);
    } else if (word_is(&words[1], "KILL") && request->count > 2) {
        kill_clients(gateway, client, request, answer);
    } else if ((word_is(&words[1], "SETINFO") && request->count == 4) ||
               ((word_is(&words[1], "NO-EVICT") || word_is(&words[1], "NO-TOUCH")) &&
                request->count == 3)) {
        /* These settings make no difference here, so they are accepted and ignored. */
        text_print(answer, "+OK\r\n");
    } else if (word_is(&words[1], "GETREDIR") && request->count == 2) {
        text_print(answer, ":-1\r\n");
    } else {
        resp_other_subcommand(answer, &words[1], "CLIENT",
                              "GETNAME GETREDIR ID INFO KILL LIST NO-EVICT NO-TOUCH SETINFO SETNAME");
    }
}
