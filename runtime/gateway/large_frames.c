/* large_frames: bounds the memory of frames above SMALL_FRAME_BYTES_MAX. See connections.h.
 *
 * A *frame* is one message on a socket. This is a part of the gateway, the process that owns the sockets.
 *
 * A large frame that has not arrived whole reserves its length in a budget that all connections share. A client that
 * finds no room is disconnected, and sends its request again. While room is scarce, a frame must arrive in time.
 */
#include "connections.h"

enum { RESERVED_BYTES_MAX = 128 << 20 };
static const uint64_t ARRIVAL_NS_MAX = 10000000000;

/* A few large replies or events would get any client closed as a slow reader. So the queued output of a client that
 * gets them may be OUTPUT_FACTOR times as long, while that of all connections is below SHARED_OUTPUT_BYTES. */
enum { OUTPUT_FACTOR = 16, SHARED_OUTPUT_BYTES = 128 << 20 };

int connection_reserve_frame(struct gateway *gateway, struct connection *connection, uint32_t length)
{
    if (length <= SMALL_FRAME_BYTES_MAX || connection->reserved_bytes)
        return WIRE_FINE;
    if (gateway->reserved_bytes + length > RESERVED_BYTES_MAX)
        return WIRE_TOO_MANY_LARGE_FRAMES;
    gateway->reserved_bytes += length;
    connection->reserved_bytes = length;
    connection->reserved_ns = gateway->now_ns;
    return WIRE_FINE;
}

void connection_end_reservation(struct gateway *gateway, struct connection *connection)
{
    gateway->reserved_bytes -= connection->reserved_bytes;
    connection->reserved_bytes = 0;
}

int connection_has_late_frame(const struct gateway *gateway, const struct connection *connection)
{
    int is_room_scarce = gateway->reserved_bytes > RESERVED_BYTES_MAX / 2;
    return is_room_scarce && connection->reserved_bytes && gateway->now_ns > connection->reserved_ns + ARRIVAL_NS_MAX;
}

uint64_t connection_output_limit(const struct gateway *gateway, const struct connection *connection)
{
    uint64_t limit = gateway->limits.output_bytes_max;
    int may_exceed = connection->has_large_output && gateway->report.output_bytes < SHARED_OUTPUT_BYTES;
    return may_exceed ? OUTPUT_FACTOR * limit : limit;
}
