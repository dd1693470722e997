/* Runs read_ahead.c under the address and undefined-behaviour sanitizers, on real sockets.
 *
 * usage: read_ahead_harness SEED ROUNDS. Prints one line of totals; a sanitizer error or a failed check aborts it. */
#include "connections.h"
#include "harness.h"
#include <sys/socket.h>
#include <unistd.h>

enum { CLIENTS = 3, PIECE_BYTES_MAX = 300, DOCUMENTED_BYTES_MAX = 256 << 20 };
enum { PERIOD = 251 }; /* A client sends the numbers below this prime, over and over. */

struct client {
    struct connection *connection;
    int fd;
    uint64_t sent, taken;
};

static struct gateway *gateway;
static uint8_t pattern[PERIOD + RECEIVE_BYTES_MAX];

static struct client connect_client(void)
{
    int ends[2];
    need(socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0, "no sockets");
    int64_t number = gateway_open(gateway, ends[0], FRAME_PROTOCOL, 0);
    need(number >= 0, "no connection");
    gateway->connections[number].readable = 1;
    return (struct client){.connection = &gateway->connections[number], .fd = ends[1]};
}

static void reconnect(struct client *client)
{
    close(client->fd);
    connection_done(gateway, client->connection);
    gateway_flush(gateway);
    *client = connect_client();
}

/* Returns whether the socket had room. */
static int send_piece(struct client *client, uint64_t bytes)
{
    ssize_t sent = send(client->fd, pattern + client->sent % PERIOD, bytes, MSG_DONTWAIT);
    if (sent > 0)
        client->sent += (uint64_t)sent;
    connection_read_ahead(gateway, client->connection);
    return sent > 0;
}

static uint64_t take_piece(struct client *client, uint64_t room)
{
    uint8_t *piece = malloc(room);
    uint64_t taken = connection_take_ahead(gateway, client->connection, piece, room);
    need(memcmp(piece, pattern + client->taken % PERIOD, taken) == 0, "bytes are out of order");
    client->taken += taken;
    need(taken == room || client->taken == client->sent, "bytes are missing");
    free(piece);
    return taken;
}

static void fill_to_the_limit(struct client *clients)
{
    while (send_piece(&clients[draw(CLIENTS)], RECEIVE_BYTES_MAX))
        need(gateway->read_ahead_bytes < DOCUMENTED_BYTES_MAX + 2 * RECEIVE_BYTES_MAX, "the limit is exceeded");
    need(gateway->read_ahead_bytes >= DOCUMENTED_BYTES_MAX, "reading has stopped below the limit");
}

int main(int argc, char **argv)
{
    need(argc == 3, "usage: read_ahead_harness SEED ROUNDS");
    state = strtoull(argv[1], NULL, 10) + 1;
    struct gateway_limits limits = {
        .connections_max = CLIENTS, .sessions_max = 8, .subscriptions_max = 8, .frame_bytes_max = 1024,
        .key_bytes_max = 32, .output_bytes_max = 8192,
    };
    gateway = gateway_new(&limits);
    for (size_t at = 0; at < sizeof pattern; at++)
        pattern[at] = (uint8_t)(at % PERIOD);
    struct client clients[CLIENTS];
    for (int at = 0; at < CLIENTS; at++)
        clients[at] = connect_client();

    fill_to_the_limit(clients);
    for (int at = 0; at < CLIENTS; at++)
        reconnect(&clients[at]);
    need(gateway->read_ahead_bytes == 0, "closed connections still count");

    uint64_t taken = 0;
    for (long round = 0; round < atol(argv[2]); round++) {
        struct client *client = &clients[draw(CLIENTS)];
        if (draw(100) == 0)
            reconnect(client);
        else if (draw(2))
            send_piece(client, 1 + draw(PIECE_BYTES_MAX));
        else
            taken += take_piece(client, 1 + draw(PIECE_BYTES_MAX));
    }
    printf("taken %lu\n", taken);
    gateway_free(gateway);
    return 0;
}
