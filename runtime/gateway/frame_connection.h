/* frame_connection: leftfold's own protocol for clients, whose frames are defined in
 * runtime/protocol/wire.h.
 *
 * A *frame* is one message on a socket. A *slot* is one message in a ring, the shared-memory queue
 * between two processes. A *session* is a client's numbered series of requests, which outlives its
 * connections.
 *
 * Every frame is checked with wire_check. The gateway answers HELLO, PING and UNSUBSCRIBE itself,
 * and copies all other frames into the ring as padded slots. The replica's answers are frames
 * already, and are sent as they are. A client may send requests without waiting for answers, and
 * may use many sessions on one connection.
 */
#ifndef CFFI_CDEF
#pragma once
#include "client_protocol.h"

extern const struct client_protocol frame_protocol;
#endif
