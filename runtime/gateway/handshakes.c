/* handshakes: decides which clients' TLS handshakes advance in a *turn*, one iteration of the
 * gateway's event loop. See connections.h.
 *
 * A handshake costs as much as hundreds of requests, so each turn takes only a few steps. However
 * many clients connect at once, heartbeats and the other clients' requests pass in between.
 *
 * A client gives up after a second, and tries again. If many clients were served in order, each
 * handshake would begin just before its client gives up, and none would end. So the handshakes that
 * have begun go first. The others are *unanswered*, and wait on a stack, newest first.
 */
#include "connections.h"
#include <errno.h>

enum { STEPS_PER_TURN = 4 };

static void push_unanswered(struct gateway *gateway, struct connection *connection)
{
    connection->is_unanswered = 1;
    connection->older = gateway->newest_unanswered;
    connection->newer = NULL;
    if (connection->older)
        connection->older->newer = connection;
    gateway->newest_unanswered = connection;
}

void connection_drop_handshake(struct gateway *gateway, struct connection *connection)
{
    if (!connection->is_unanswered)
        return;
    connection->is_unanswered = 0;
    if (connection->older)
        connection->older->newer = connection->newer;
    if (connection->newer)
        connection->newer->older = connection->older;
    else
        gateway->newest_unanswered = connection->older;
}

void connection_queue_handshake(struct gateway *gateway, struct connection *connection)
{
    if (connection->tls->state == TLS_SHAKING) {
        if (!connection->in_handshakes)
            queue_push(&gateway->handshakes, (uint32_t)(connection - gateway->connections));
        connection->in_handshakes = 1;
    } else if (connection->hangup) {
        connection_done(gateway, connection); /* The client has given up. */
    } else if (!connection->is_unanswered) {
        push_unanswered(gateway, connection);
    }
}

/* End a connection whose TLS has failed. It lingers, since closing the socket at once could destroy
 * the alert that tells the client why. */
void connection_fail_tls(struct gateway *gateway, struct connection *connection)
{
    gateway->report.tls_failed++;
    connection_hang_up(gateway, connection);
}

static void step(struct gateway *gateway, struct connection *connection)
{
    int64_t result = connection->tls->shake_hands(connection->tls);
    if (result > 0) {
        connection->readable = connection->writable = 1;
        connection_make_ready(gateway, connection);
        connection_make_dirty(gateway, connection); /* An error may have waited for the handshake. */
    } else if (result < 0 && errno == EINTR) {
        connection_make_ready(gateway, connection);
    } else if (result < 0 && errno == EAGAIN) {
        connection->readable = 0;
    } else if (result < 0 && errno == EPROTO) {
        connection_fail_tls(gateway, connection);
    } else {
        connection_done(gateway, connection);
    }
}

/* Take the connection whose turn it is. NULL: none waits. */
static struct connection *take_next(struct gateway *gateway)
{
    struct connection *connection;
    while (gateway->handshakes.count) {
        connection = &gateway->connections[queue_pop(&gateway->handshakes)];
        connection->in_handshakes = 0;
        if (connection->tls && connection->tls->state == TLS_SHAKING)
            return connection;
    }
    connection = gateway->newest_unanswered;
    if (connection) {
        connection_drop_handshake(gateway, connection);
        /* The time on the stack does not count toward its timeout. */
        connection->since_ns = gateway->now_ns;
    }
    return connection;
}

void gateway_advance_handshakes(struct gateway *gateway)
{
    for (int steps = 0; steps < STEPS_PER_TURN; steps++) {
        struct connection *connection = take_next(gateway);
        if (!connection)
            return;
        step(gateway, connection);
    }
}
