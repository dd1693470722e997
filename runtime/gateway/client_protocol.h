/* client_protocol: the functions that a protocol for clients must provide.
 *
 * The *gateway* is the process that owns the replica's sockets. A *slot* is one message in a ring,
 * the shared-memory queue between two processes.
 *
 * Each connection points to the table of its protocol. The gateway owns the socket, the buffers,
 * the limits and the timeouts. The protocol turns received bytes into slots for the replica, and
 * slots from the replica into bytes to send.
 *
 * There are two protocols: leftfold's own frames (frame_connection.c) and Redis's RESP (resp/). To
 * add a third, write its table, pass it to gateway_add_protocol, and let Python open a listener for
 * it (ClientProtocol in process.py).
 *
 * A function may be NULL only where its comment says so. No function may block or free its
 * connection. To end a connection, call connection_fail, connection_hang_up or connection_done;
 * gateway_flush calls `release` later.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>

struct gateway;
struct connection;
struct destination;

enum { ERROR_BYTES_MAX = 256 };

/* Whether a client is waiting for the replica. If so, the idle timeout does not apply. */
enum client_wait { NOT_WAITING = 0, WAITING, WAITING_TOO_LONG };

struct client_protocol {
    /* The longest silence of a client that has read all its output. 0: as in gateway_limits;
     * UINT64_MAX: no limit. */
    uint64_t idle_ns;
    /* Whether its clients join the parts of a large answer. The others get an error in its place. */
    int joins_parts;
    /* Start a connection, which is in CONNECTION_GREETING with `client` NULL. Returns a wire_error.
     * NULL: nothing to do. */
    int (*open)(struct gateway *gateway, struct connection *connection);
    /* Process the complete requests at the start of gateway->scratch, which holds `bytes`, and
     * write slots for the replica to `to`. Returns the bytes processed; the others are passed again
     * with the next call. Sets `stalled` if a slot had no room, since nothing else causes that call
     * unless the client sends more. With frame_bytes_max of room, it must make progress: the ring
     * may never offer more. */
    uint64_t (*take)(struct gateway *gateway, struct connection *connection, uint64_t bytes,
                     struct destination *to);
    /* Send a slot of the replica to the client: an answer for one of its sessions, or an event. */
    void (*deliver)(struct gateway *gateway, struct connection *connection, const uint8_t *slot);
    /* Write the message for a wire_error, at most ERROR_BYTES_MAX. Returns its length, or 0 if
     * the connection should just be closed. */
    uint32_t (*write_error)(uint8_t *at, int error, const char *reason);
    /* Whether the client may be read now. After returning 0, the protocol calls
     * connection_make_ready when it may be read again. NULL: always. */
    int (*may_read)(struct connection *connection);
    /* Whether the client is waiting for an answer. NULL: never. */
    enum client_wait (*waits)(const struct gateway *gateway, const struct connection *connection);
    /* Called after output of an open connection may have been sent. NULL: nothing to do. */
    void (*output_sent)(struct gateway *gateway, struct connection *connection);
    /* Another replica has taken over the lead from this one. NULL: the client finds it by itself. */
    void (*deposed)(struct gateway *gateway, struct connection *connection);
    /* The connection has ended, and its sessions will be removed next. NULL: nothing to do. */
    void (*closed)(struct gateway *gateway, struct connection *connection);
    /* Free connection->client, which may be NULL. NULL: there is never one. */
    void (*release)(struct connection *connection);
    /* Free the protocol when the gateway is freed. NULL: it was not allocated. */
    void (*free)(const struct client_protocol *protocol);
};
#endif
