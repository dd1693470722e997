/* resp_builtins: answers the Redis commands that need no actor, such as PING, HELLO, AUTH, CONFIG and MULTI.
 * resp_builtins.h lists them.
 *
 * Each function writes a reply in RESP, Redis's wire protocol, to `answer`. A request's `words` are the command's name
 * and its arguments.
 *
 * A reply's first character gives its type: + a status, - an error, : an integer, $ a string with
 * its length (a *bulk*), * an array, and % a map. Only version 3 of the protocol has maps; version
 * 2 gets an array of twice the count. In a format string, the map's sign is written %%.
 */
#include "resp_builtins.h"
#include "resp_clients.h"
#include "authorization.h"
#include <ctype.h>
#include <fnmatch.h>
#include <strings.h>

int word_is(const struct resp_word *word, const char *text)
{
    uint32_t length = (uint32_t)strlen(text);
    if (word->length != length)
        return 0;
    for (uint32_t i = 0; i < length; i++)
        if (toupper(word->at[i]) != text[i])
            return 0;
    return 1;
}

void text_quote(struct text *text, const uint8_t *bytes, uint32_t length, uint32_t length_max,
                int lower)
{
    for (uint32_t i = 0; i < length && i < length_max; i++) {
        uint8_t byte = bytes[i] == '\r' || bytes[i] == '\n' ? ' ' : bytes[i];
        if (lower)
            byte = (uint8_t)tolower(byte);
        text_add(text, &byte, 1);
    }
}

void wrong_arity(struct text *answer, const struct resp_word *name)
{
    text_print(answer, "-ERR wrong number of arguments for '");
    text_quote(answer, name->at, name->length, 128, 1);
    text_print(answer, "' command\r\n");
}

static void bulk(struct text *answer, const char *text)
{
    text_bulk(answer, text, (uint32_t)strlen(text));
}

static void ping(const struct resp_request *request, struct text *answer)
{
    if (request->count > 2)
        wrong_arity(answer, request->words);
    else if (request->count == 2)
        text_bulk(answer, request->words[1].at, request->words[1].length);
    else
        text_print(answer, "+PONG\r\n");
}

static void select_database(struct resp_client *client, const struct resp_request *request,
                            struct text *answer)
{
    int64_t number, databases = client->server->limits.databases;
    /* Database 0 is always allowed, even in an app without a cache, which has no databases. */
    if (resp_integer(request->words[1].at, request->words[1].length, &number) != 0)
        text_print(answer, "-ERR value is not an integer or out of range\r\n");
    else if (number != 0 && (number < 0 || number >= databases))
        text_print(answer, "-ERR DB index is out of range\r\n");
    else {
        client->database = (uint32_t)number;
        text_print(answer, "+OK\r\n");
    }
}

/* Log the client in, or write the error and return 0. The password is a token, and the only user is "default".
 *
 * If no token is required, any password works. So an operator can give the clients their tokens before the replicas
 * begin to require them. */
static int check_password(struct gateway *gateway, struct resp_client *client,
                     const struct resp_word *user, const struct resp_word *password,
                     struct text *answer)
{
    int is_default_user = !user || (user->length == 7 && memcmp(user->at, "default", 7) == 0);
    int token = token_find(&gateway->limits, password->at, password->length);
    if (is_default_user && (token || !gateway->limits.tokens_count)) {
        client->connection->token = (uint8_t)token;
        client->authenticated = 1;
        return 1;
    }
    text_print(answer, "-WRONGPASS invalid username-password pair or user is disabled.\r\n");
    return 0;
}

/* AUTH [user] password */
static void authenticate(struct gateway *gateway, struct resp_client *client,
                         const struct resp_request *request, struct text *answer)
{
    const struct resp_word *words = request->words;
    if (request->count > 3)
        text_print(answer, "-ERR syntax error\r\n");
    else if (check_password(gateway, client, request->count == 3 ? &words[1] : NULL,
                       &words[request->count - 1], answer))
        text_print(answer, "+OK\r\n");
}

/* HELLO [2 | 3 [AUTH user password] [SETNAME name]] */
static void hello(struct gateway *gateway, struct resp_client *client,
                  const struct resp_request *request, struct text *answer)
{
    const struct resp_word *words = request->words;
    int64_t version = client->resp3 ? 3 : 2;
    if (request->count > 1 && resp_integer(words[1].at, words[1].length, &version) != 0) {
        text_print(answer, "-ERR Protocol version is not an integer or out of range\r\n");
        return;
    }
    if (version != 2 && version != 3) {
        text_print(answer, "-NOPROTO unsupported protocol version\r\n");
        return;
    }
    for (uint32_t at = 2; at < request->count;) {
        if (word_is(&words[at], "AUTH") && at + 2 < request->count) {
            if (!check_password(gateway, client, &words[at + 1], &words[at + 2], answer))
                return;
            at += 3;
        } else if (word_is(&words[at], "SETNAME") && at + 1 < request->count) {
            if (resp_set_name(client, &words[at + 1], answer) != 0)
                return;
            at += 2;
        } else {
            text_print(answer, "-ERR Syntax error in HELLO option '");
            text_quote(answer, words[at].at, words[at].length, 128, 1);
            text_print(answer, "'\r\n");
            return;
        }
    }
    if (!client->authenticated) {
        text_print(answer,
                   "-NOAUTH HELLO must be called with the client already authenticated, otherwise "
                   "the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the "
                   "client and select the RESP protocol version at the same time\r\n");
        return;
    }
    client->resp3 = version == 3;
    text_print(answer, version == 3 ? "%%7\r\n" : "*14\r\n");
    bulk(answer, "server"), bulk(answer, "leftfold");
    bulk(answer, "version"), bulk(answer, RESP_VERSION);
    bulk(answer, "proto"), text_print(answer, ":%d\r\n", (int)version);
    bulk(answer, "id"), text_print(answer, ":%llu\r\n", (unsigned long long)client->id);
    bulk(answer, "mode"), bulk(answer, "standalone");
    bulk(answer, "role"), bulk(answer, "master");
    bulk(answer, "modules"), text_print(answer, "*0\r\n");
}

/* Answer COMMAND, by which clients ask about the commands. Only their number is given; all lists are empty. */
static void command(const struct resp_client *client, const struct resp_request *request,
                    struct text *answer)
{
    if (request->count == 2 && client->resp3 && word_is(&request->words[1], "DOCS"))
        text_print(answer, "%%0\r\n");
    else if (request->count == 1 || word_is(&request->words[1], "DOCS") ||
             word_is(&request->words[1], "INFO"))
        text_print(answer, "*0\r\n");
    else if (word_is(&request->words[1], "COUNT"))
        text_print(answer, ":%u\r\n", client->server->commands_count);
    else
        resp_other_subcommand(answer, &request->words[1], "COMMAND", "COUNT DOCS INFO");
}

/* The parameters that clients and tools ask for. The settable ones tune how Redis stores small
 * values, which makes no difference here, so setting them is a no-op. The others accept only their
 * current value. */
static const struct { const char *name, *value; int settable; } PARAMETERS[] = {
    {"SAVE", "", 0},
    {"APPENDONLY", "yes", 0},
    {"APPENDFSYNC", "always", 0},
    {"DATABASES", "16", 0},
    {"MAXMEMORY", "0", 0},
    {"MAXMEMORY-POLICY", "noeviction", 0},
    {"TIMEOUT", "0", 0},
    {"NOTIFY-KEYSPACE-EVENTS", "", 0},
    {"SANITIZE-DUMP-PAYLOAD", "yes", 0},
    {"HASH-MAX-LISTPACK-ENTRIES", "512", 1},
    {"HASH-MAX-LISTPACK-VALUE", "64", 1},
    {"HASH-MAX-ZIPLIST-ENTRIES", "512", 1},
    {"HASH-MAX-ZIPLIST-VALUE", "64", 1},
};
enum { PARAMETERS_COUNT = sizeof PARAMETERS / sizeof *PARAMETERS };

/* Whether CONFIG SET may give this parameter this value. */
static int accepts(uint32_t parameter, const struct resp_word *value)
{
    const char *current = PARAMETERS[parameter].value;
    return PARAMETERS[parameter].settable ||
           (value->length == strlen(current) &&
            strncasecmp((const char *)value->at, current, value->length) == 0);
}

/* Whether a pattern, in any case, matches this name in upper case. */
static int matches(const struct resp_word *pattern, const char *name)
{
    char upper[RESP_NAME_MAX] = {0};
    if (pattern->length >= sizeof upper)
        return 0;
    for (uint32_t i = 0; i < pattern->length; i++)
        upper[i] = (char)toupper(pattern->at[i]);
    return fnmatch(upper, name, 0) == 0;
}

/* Answer CONFIG SET. Nothing changes, but the command fails unless each pair names a known parameter and a value that
 * it accepts. */
static void set_parameters(const struct resp_request *request, struct text *answer)
{
    const struct resp_word *words = request->words;
    for (uint32_t at = 2; at < request->count; at += 2) {
        int has_value = at + 1 < request->count;
        int is_accepted = 0;
        for (uint32_t known = 0; has_value && known < PARAMETERS_COUNT; known++)
            if (word_is(&words[at], PARAMETERS[known].name) && accepts(known, &words[at + 1]))
                is_accepted = 1;
        if (is_accepted)
            continue;
        text_print(answer, "-ERR CONFIG SET failed: '");
        text_quote(answer, words[at].at, words[at].length, 64, 0);
        text_print(answer, "' is an option of `leftfold run`, or does not exist here\r\n");
        return;
    }
    text_print(answer, "+OK\r\n");
}

/* Answer CONFIG. Its GET lists the name and the value of each parameter that matches one of the patterns. */
static void config(const struct resp_client *client, const struct resp_request *request,
                   struct text *answer)
{
    uint32_t matched[PARAMETERS_COUNT], count = 0;
    if (word_is(&request->words[1], "SET") && request->count > 3) {
        set_parameters(request, answer);
        return;
    }
    if (!word_is(&request->words[1], "GET")) {
        resp_other_subcommand(answer, &request->words[1], "CONFIG", "GET SET");
        return;
    }
    for (uint32_t known = 0; known < PARAMETERS_COUNT; known++) {
        for (uint32_t at = 2; at < request->count; at++) {
            if (!matches(&request->words[at], PARAMETERS[known].name))
                continue;
            matched[count++] = known;
            break;
        }
    }
    text_print(answer, client->resp3 ? "%%%u\r\n" : "*%u\r\n", client->resp3 ? count : 2 * count);
    for (uint32_t i = 0; i < count; i++) {
        struct resp_word name = {(const uint8_t *)PARAMETERS[matched[i]].name,
                                 (uint32_t)strlen(PARAMETERS[matched[i]].name)};
        text_print(answer, "$%u\r\n", name.length);
        text_quote(answer, name.at, name.length, name.length, 1);
        text_print(answer, "\r\n");
        bulk(answer, PARAMETERS[matched[i]].value);
    }
}

static void reset(const struct gateway *gateway, struct resp_client *client, struct text *answer)
{
    resp_end_transaction(client);
    client->resp3 = client->name_bytes = 0;
    client->database = 0;
    client->connection->token = 0;
    client->authenticated = gateway->limits.tokens_count == 0;
    text_print(answer, "+RESET\r\n");
}

void resp_answer_builtin(struct gateway *gateway, struct resp_client *client, uint32_t builtin,
                         struct text *answer)
{
    const struct resp_request *request = &client->server->request;
    switch ((enum resp_builtin)builtin) {
    case BUILTIN_PING: ping(request, answer); break;
    case BUILTIN_ECHO: text_bulk(answer, request->words[1].at, request->words[1].length); break;
    case BUILTIN_SELECT: select_database(client, request, answer); break;
    case BUILTIN_HELLO: hello(gateway, client, request, answer); break;
    case BUILTIN_CLIENT: resp_client_command(gateway, client, answer); break;
    case BUILTIN_COMMAND: command(client, request, answer); break;
    case BUILTIN_CONFIG: config(client, request, answer); break;
    case BUILTIN_RESET: reset(gateway, client, answer); break;
    case BUILTIN_AUTH: authenticate(gateway, client, request, answer); break;
    case BUILTIN_SAVE: /* Replies are in order, and each write is on disk before its reply. */
        text_print(answer, "+OK\r\n");
        break;
    case BUILTIN_BGSAVE:
        text_print(answer, "-ERR there is no RDB file: every write is on disk before its reply, and "
                           "`leftfold backup` makes a copy\r\n");
        break;
    case BUILTIN_SHUTDOWN:
        text_print(answer, "-ERR a client cannot stop a replica: send SIGTERM to `leftfold run`\r\n");
        break;
    case BUILTIN_QUIT:
        client->close_after_reply = 1;
        text_print(answer, "+OK\r\n");
        break;
    case BUILTIN_MULTI:
        if (client->multi) {
            text_print(answer, "-ERR MULTI calls can not be nested\r\n");
            break;
        }
        client->multi = 1;
        text_print(answer, "+OK\r\n");
        break;
    case BUILTIN_DISCARD:
        text_print(answer, client->multi ? "+OK\r\n" : "-ERR DISCARD without MULTI\r\n");
        if (client->multi)
            resp_end_transaction(client);
        break;
    case BUILTIN_INFO:
    case BUILTIN_ROLE:
    case BUILTIN_SENTINEL:
    case BUILTIN_EXEC: break; /* handled in resp_requests.c */
    }
}
