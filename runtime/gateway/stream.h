/* stream: recv and send on a non-blocking socket, with or without TLS. Clients' connections and
 * links to other replicas both use it.
 *
 * With TLS (stream_tls.c), the calls behave like the system's, except that:
 *
 *  - The first receives make the handshake. Until it is complete, a send fails with EAGAIN.
 *  - A receive fails with EINTR if it has read bytes that yield no data yet, and with EPROTO if TLS
 *    has failed.
 *  - A receive with less room than TLS_ROOM_BYTES_MIN may keep data back, which epoll cannot see.
 *  - A send may already have encrypted more than it reports as sent. So the next send must begin
 *    with all the bytes that were left over.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>
#include <sys/socket.h>
#endif

enum { TLS_RECORD_BYTES = 16384, TLS_ROOM_BYTES_MIN = 32768 };

enum tls_state {
    TLS_NEW,       /* the handshake has not begun */
    TLS_SHAKING,   /* the handshake is under way */
    TLS_OPEN,
    TLS_OVER       /* it has failed, or this side has ended it */
};

/* The functions are pointers, so that the gateway's other C files also build without Python. */
struct tls {
    enum tls_state state;
    /* Take one step of the handshake. Returns 1 once it is complete, or else like `receive`. */
    int64_t (*shake_hands)(struct tls *tls);
    int64_t (*receive)(struct tls *tls, uint8_t *to, uint64_t room, int *is_drained);
    int64_t (*send)(struct tls *tls, const uint8_t *from, uint64_t bytes);
    /* Send what is left of the handshake. Returns 0 or -1. */
    int (*flush)(struct tls *tls);
    /* Tell the other side that nothing follows, if the socket has room for that. */
    void (*end)(struct tls *tls);
    /* Free the TLS state. The socket stays open. */
    void (*free)(struct tls *tls);
};

/* TLS on this socket, by the TlsEngine (tls.py) at this address. NULL: there is no memory. */
struct tls *tls_new(int fd, uintptr_t engine);

#ifndef CFFI_CDEF
static inline int stream_is_shaking(const struct tls *tls)
{
    return tls && tls->state < TLS_OPEN;
}

/* If it returns bytes, `is_drained` says whether they were all that had arrived. */
static inline int64_t stream_receive(int fd, struct tls *tls, uint8_t *to, uint64_t room,
                                     int *is_drained)
{
    if (tls)
        return tls->receive(tls, to, room, is_drained);
    ssize_t got = recv(fd, to, room, MSG_DONTWAIT);
    *is_drained = got < (ssize_t)room;
    return got;
}

static inline int64_t stream_send(int fd, struct tls *tls, const uint8_t *from, uint64_t bytes)
{
    if (tls)
        return tls->send(tls, from, bytes);
    return send(fd, from, bytes, MSG_DONTWAIT | MSG_NOSIGNAL);
}
#endif
