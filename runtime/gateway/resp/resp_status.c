/* resp_status: answers Redis's INFO, ROLE and SENTINEL commands, by which clients and tools find the leader and read
 * statistics. See resp_status.h.
 *
 * The leader appears as Redis's master, and the followers as its slaves. The replies have Redis's formats, with
 * constants for the fields that mean nothing here.
 *
 * Each of these commands first sends the replica a query (resp_requests.c). An answer shows that
 * this replica leads, and a refusal may name the leader. Until then, the request's words wait in
 * the `reply` of its *part*, which is its place in the client's pipeline.
 *
 * A peer has two addresses: `serves` for leftfold's own clients, which is the one that a refusal
 * names, and `resp` for Redis clients.
 */
#include "resp_status.h"
#include "connections.h"
#include "resp_builtins.h"
#include <arpa/inet.h>
#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

static const char MASTER[] = "mymaster";

/* --- addresses */

void resp_set_peer(struct gateway *gateway, int protocol, const char *serves, const char *resp)
{
    struct resp_server *server = (struct resp_server *)gateway->protocols[protocol];
    /* Use the entry with this address, or else the first free one, which a backward search finds last. An entry is free
     * if its `serves` is empty. */
    struct resp_peer *entry = NULL;
    for (uint32_t at = RESP_PEERS_MAX; at-- > 0;) {
        struct resp_peer *peer = &server->peers[at];
        if (strcmp(peer->serves, serves) == 0) {
            entry = peer;
            break;
        }
        if (!*peer->serves)
            entry = peer;
    }
    if (!entry || strlen(serves) >= RESP_ADDRESS_MAX || strlen(resp) >= RESP_ADDRESS_MAX)
        return;
    /* A peer without an address for Redis clients frees its entry. */
    snprintf(entry->serves, RESP_ADDRESS_MAX, "%s", *resp ? serves : "");
    snprintf(entry->resp, RESP_ADDRESS_MAX, "%s", resp);
}

const uint8_t *resp_address_of(const struct resp_server *server, const uint8_t *serves,
                               uint32_t *length)
{
    for (uint32_t at = 0; at < RESP_PEERS_MAX; at++) {
        const struct resp_peer *peer = &server->peers[at];
        if (*length && strlen(peer->serves) == *length &&
            memcmp(peer->serves, serves, *length) == 0) {
            *length = (uint32_t)strlen(peer->resp);
            return (const uint8_t *)peer->resp;
        }
    }
    return serves;
}

void resp_write_address(const struct connection *connection, int own, char *to)
{
    struct sockaddr_storage name = {0};
    socklen_t length = sizeof name;
    char host[INET6_ADDRSTRLEN] = "127.0.0.1";
    unsigned port = 0;
    struct sockaddr *address = (struct sockaddr *)&name;
    int failed = 1;
    if (connection->fd >= 0)
        failed = own ? getsockname(connection->fd, address, &length) : getpeername(connection->fd, address, &length);
    if (!failed) {
        if (name.ss_family == AF_INET6) {
            inet_ntop(AF_INET6, &((struct sockaddr_in6 *)&name)->sin6_addr, host, sizeof host);
            port = ntohs(((struct sockaddr_in6 *)&name)->sin6_port);
        } else if (name.ss_family == AF_INET) {
            inet_ntop(AF_INET, &((struct sockaddr_in *)&name)->sin_addr, host, sizeof host);
            port = ntohs(((struct sockaddr_in *)&name)->sin_port);
        }
    }
    snprintf(to, RESP_ADDRESS_MAX, "%s:%u", host, port);
}

/* What is known of the cluster when a client asks. */
struct status {
    int leads;
    char host[RESP_ADDRESS_MAX];  /* the leader's; empty if no leader is known */
    char port[8];
    uint32_t others;              /* replicas that this one is linked to */
};

static struct status status_of(const struct connection *connection, int leads,
                               const uint8_t *leader, uint32_t leader_bytes)
{
    const struct resp_client *client = connection->client;
    struct status status = {.leads = leads};
    if (leads) {
        resp_write_address(connection, 1, status.host);
    } else if (leader_bytes) {
        leader = resp_address_of(client->server, leader, &leader_bytes);
        snprintf(status.host, sizeof status.host, "%.*s", (int)leader_bytes, (const char *)leader);
    }
    char *colon = strrchr(status.host, ':');
    if (colon) {
        *colon = 0;
        snprintf(status.port, sizeof status.port, "%.7s", colon + 1);
    }
    for (uint32_t at = 0; at < RESP_PEERS_MAX; at++)
        status.others += *client->server->peers[at].serves != 0;
    return status;
}

/* --- INFO */

/* Read the start of a file into `to` as a string, which is empty if the file cannot be read. */
static void read_file(const char *path, char *to, size_t capacity)
{
    size_t length = 0;
    FILE *file = fopen(path, "r");
    if (file) {
        length = fread(to, 1, capacity - 1, file);
        fclose(file);
    }
    to[length] = 0;
}

/* Return the resident memory of the logic process, which holds the state, or 0. It is found by its title among this
 * process's siblings. */
static unsigned long long memory_bytes(void)
{
    char path[64], title[64], children[512];
    unsigned long long pages = 0;
    int parent = (int)getppid();
    snprintf(path, sizeof path, "/proc/%d/task/%d/children", parent, parent);
    read_file(path, children, sizeof children);
    for (char *next = children; *next;) {
        char *end;
        long pid = strtol(next, &end, 10);
        if (end == next)
            break;
        next = end;
        snprintf(path, sizeof path, "/proc/%ld/cmdline", pid);
        read_file(path, title, sizeof title);
        if (strncmp(title, "leftfold: logic", 15) != 0)
            continue;
        snprintf(path, sizeof path, "/proc/%ld/statm", pid);
        FILE *file = fopen(path, "r");
        if (file && fscanf(file, "%*u %llu", &pages) != 1)
            pages = 0;
        if (file)
            fclose(file);
        break;
    }
    return pages * (unsigned long long)sysconf(_SC_PAGESIZE);
}

/* Commands per second since the last measurement. One that is less than 0.1 s old is repeated. */
static unsigned long long rate_of(struct resp_server *server, uint64_t now_ns)
{
    uint64_t passed_ns = now_ns - server->rate_ns;
    if (passed_ns >= 100000000u) {
        server->rate = (server->commands_done - server->rate_done) * 1000u / (passed_ns / 1000000u);
        server->rate_ns = now_ns;
        server->rate_done = server->commands_done;
    }
    return server->rate;
}

/* Whether the client wants this section. `words` has INFO and its arguments, each ended by a zero byte. Without
 * arguments, the client wants all sections. */
static int wants(const struct text *words, const char *section)
{
    const char *at = (const char *)words->at, *end = at + words->length;
    at += strlen(at) + 1;
    if (at >= end)
        return 1;
    for (; at < end; at += strlen(at) + 1) {
        struct resp_word word = {(const uint8_t *)at, (uint32_t)strlen(at)};
        if (word_is(&word, section) || word_is(&word, "ALL") || word_is(&word, "DEFAULT") ||
            word_is(&word, "EVERYTHING"))
            return 1;
    }
    return 0;
}

/* Answer INFO. `databases` has the statistics of the cache (the actor that implements Redis's data types), or is empty.
 * It is a *bulk*, RESP's string with a length, and has these lines: the length; the numbers of expired keys, hits and
 * misses; and one line for each database. */
static void write_info(struct gateway *gateway, const struct connection *connection,
                       const struct text *words, const struct status *status,
                       const uint8_t *databases, uint32_t databases_bytes, struct text *answer)
{
    const struct resp_client *client = connection->client;
    struct resp_server *server = client->server;
    struct text lines = {0};
    const uint8_t *length_end = NULL, *counts_end = NULL; /* the ends of the first two lines of `databases` */
    if (databases_bytes && databases[0] == '$')
        length_end = memchr(databases, '\n', databases_bytes);
    if (length_end)
        counts_end = memchr(length_end + 1, '\n', databases_bytes - (uint32_t)(length_end + 1 - databases));
    long long counts[3] = {0};
    char *next = (char *)(uintptr_t)length_end; /* strtoll skips this line break. */
    for (int at = 0; counts_end && at < 3; at++)
        counts[at] = strtoll(next, &next, 10);
    long long expired = counts[0], hits = counts[1], misses = counts[2];
    if (wants(words, "SERVER"))
        text_print(&lines,
                   "# Server\r\nredis_version:" RESP_VERSION "\r\nredis_mode:standalone\r\n"
                   "server_name:leftfold\r\narch_bits:64\r\nprocess_id:%d\r\nuptime_in_seconds:%llu\r\n"
                   "uptime_in_days:%llu\r\n\r\n",
                   (int)getppid(),
                   (unsigned long long)((gateway->now_ns - server->begun_ns) / 1000000000u),
                   (unsigned long long)((gateway->now_ns - server->begun_ns) / 86400000000000u));
    if (wants(words, "CLIENTS"))
        text_print(&lines, "# Clients\r\nconnected_clients:%llu\r\nmaxclients:%u\r\nblocked_clients:0\r\n\r\n",
                   (unsigned long long)gateway->report.connections, gateway->limits.connections_max);
    if (wants(words, "MEMORY")) {
        unsigned long long bytes = memory_bytes();
        text_print(&lines,
                   "# Memory\r\nused_memory:%llu\r\nused_memory_human:%.2fM\r\nused_memory_rss:%llu\r\n"
                   "maxmemory:0\r\nmaxmemory_policy:noeviction\r\n\r\n",
                   bytes, (double)bytes / 1048576, bytes);
    }
    if (wants(words, "PERSISTENCE"))
        text_print(&lines, "# Persistence\r\nloading:%d\r\naof_enabled:1\r\naof_last_write_status:ok\r\n"
                           "rdb_last_bgsave_status:ok\r\n\r\n",
                   !status->leads && !*status->host);
    if (wants(words, "STATS"))
        text_print(&lines,
                   "# Stats\r\ntotal_connections_received:%llu\r\ntotal_commands_processed:%llu\r\n"
                   "instantaneous_ops_per_sec:%llu\r\nrejected_connections:%llu\r\nexpired_keys:%lld\r\n"
                   "evicted_keys:0\r\nkeyspace_hits:%lld\r\nkeyspace_misses:%lld\r\n\r\n",
                   (unsigned long long)server->clients_count,
                   (unsigned long long)server->commands_done, rate_of(server, gateway->now_ns),
                   (unsigned long long)gateway->report.turned_away,
                   expired, hits, misses);
    if (wants(words, "REPLICATION")) {
        text_print(&lines, "# Replication\r\nrole:%s\r\n", status->leads ? "master" : "slave");
        if (status->leads)
            text_print(&lines, "connected_slaves:%u\r\n\r\n", status->others);
        else
            text_print(&lines,
                       "master_host:%s\r\nmaster_port:%s\r\nmaster_link_status:%s\r\n"
                       "slave_read_only:1\r\nconnected_slaves:0\r\n\r\n",
                       status->host, *status->port ? status->port : "0",
                       *status->host ? "up" : "down");
    }
    if (wants(words, "CLUSTER"))
        text_print(&lines, "# Cluster\r\ncluster_enabled:0\r\n\r\n");
    if (wants(words, "KEYSPACE")) {
        text_print(&lines, "# Keyspace\r\n");
        if (counts_end) /* Copy the lines of the databases, without the "\r\n" that ends the bulk string. */
            text_add(&lines, counts_end + 1, databases_bytes - (uint32_t)(counts_end + 1 - databases) - 2);
    }
    text_bulk(answer, lines.at, lines.length);
    answer->failed |= lines.failed;
    text_free(&lines);
}

/* --- ROLE and SENTINEL */

static void bulk(struct text *answer, const char *text)
{
    text_bulk(answer, text, (uint32_t)strlen(text));
}

static void write_role(const struct status *status, struct text *answer)
{
    if (status->leads) {
        text_print(answer, "*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n");
        return;
    }
    text_print(answer, "*5\r\n$5\r\nslave\r\n");
    bulk(answer, status->host);
    text_print(answer, ":%s\r\n", *status->port ? status->port : "0");
    bulk(answer, *status->host ? "connected" : "connect");
    text_print(answer, ":0\r\n");
}

/* Describe the leader as a Sentinel describes the master that it watches. */
static void write_master(const struct resp_client *client, const struct status *status,
                         struct text *answer)
{
    char others[12];
    snprintf(others, sizeof others, "%u", status->others);
    const char *const fields[][2] = {
        {"name", MASTER}, {"ip", status->host}, {"port", status->port}, {"runid", ""},
        {"flags", "master"}, {"link-pending-commands", "0"}, {"link-refcount", "1"},
        {"last-ping-sent", "0"}, {"last-ok-ping-reply", "0"}, {"last-ping-reply", "0"},
        {"down-after-milliseconds", "1000"}, {"info-refresh", "0"}, {"role-reported", "master"},
        {"role-reported-time", "0"}, {"config-epoch", "0"}, {"num-slaves", others},
        {"num-other-sentinels", others}, {"quorum", "1"}, {"failover-timeout", "1000"},
        {"parallel-syncs", "1"},
    };
    uint32_t count = sizeof fields / sizeof *fields;
    text_print(answer, client->resp3 ? "%%%u\r\n" : "*%u\r\n", client->resp3 ? count : 2 * count);
    for (uint32_t at = 0; at < count; at++) {
        bulk(answer, fields[at][0]);
        bulk(answer, fields[at][1]);
    }
}

/* Answer SENTINEL. Redis's Sentinels are servers that tell clients where a master is, and each replica poses as one.
 * `words` has the command, the subcommand and perhaps the master's name, each ended by a zero byte. */
static void write_sentinel(const struct resp_client *client, const struct text *words,
                           const struct status *status, struct text *answer)
{
    const char *command = (const char *)words->at, *end = command + words->length;
    const char *second_word = command + strlen(command) + 1;
    struct resp_word subcommand = {(const uint8_t *)second_word, (uint32_t)strlen(second_word)};
    const char *third_word = second_word + subcommand.length + 1;
    const char *name = third_word < end ? third_word : "";
    int names_our_master = strcmp(name, MASTER) == 0;
    if (word_is(&subcommand, "MASTERS")) {
        text_print(answer, "*%d\r\n", *status->host != 0);
        if (*status->host)
            write_master(client, status, answer);
    } else if (word_is(&subcommand, "GET-MASTER-ADDR-BY-NAME")) {
        if (names_our_master && *status->host) {
            text_print(answer, "*2\r\n");
            bulk(answer, status->host), bulk(answer, status->port);
        } else {
            text_print(answer, client->resp3 ? "_\r\n" : "*-1\r\n");
        }
    } else if (!word_is(&subcommand, "MASTER") && !word_is(&subcommand, "SLAVES") &&
               !word_is(&subcommand, "REPLICAS") && !word_is(&subcommand, "SENTINELS") &&
               !word_is(&subcommand, "CKQUORUM")) {
        resp_other_subcommand(answer, &subcommand, "SENTINEL",
                              "CKQUORUM GET-MASTER-ADDR-BY-NAME MASTER MASTERS REPLICAS SENTINELS "
                              "SLAVES");
    } else if (!names_our_master) {
        text_print(answer, "-ERR No such master with that name\r\n");
    } else if (word_is(&subcommand, "CKQUORUM")) {
        text_print(answer, *status->host ? "+OK\r\n" : "-NOQUORUM there is no leader\r\n");
    } else if (word_is(&subcommand, "MASTER")) {
        write_master(client, status, answer);
    } else {
        text_print(answer, "*0\r\n");
    }
}

void resp_answer_status(struct gateway *gateway, struct connection *connection,
                        struct resp_part *part, int leads, const uint8_t *leader,
                        uint32_t leader_bytes, const uint8_t *databases, uint32_t databases_bytes)
{
    struct status status = status_of(connection, leads, leader, leader_bytes);
    struct text words = part->reply;
    part->reply = (struct text){.failed = words.failed};
    part->state = PART_ANSWERED;
    if (!words.failed) {
        struct resp_word name = {words.at, (uint32_t)strlen((const char *)words.at)};
        if (word_is(&name, "INFO"))
            write_info(gateway, connection, &words, &status, databases, databases_bytes,
                       &part->reply);
        else if (word_is(&name, "ROLE"))
            write_role(&status, &part->reply);
        else
            write_sentinel(connection->client, &words, &status, &part->reply);
    }
    text_free(&words);
}
