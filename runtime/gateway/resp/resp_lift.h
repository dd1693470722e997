/* resp_lift: turns RESP2 replies into RESP3, incrementally.
 *
 * RESP2 and RESP3 are versions of Redis's wire protocol. The cache's actor always replies in RESP2, so
 * the gateway *lifts* the replies for clients that have asked for RESP3. A *packed command* is a
 * msgpack array of the command's words.
 *
 * In RESP3 nil is written differently, HGETALL and LCS IDX reply with maps, and HRANDFIELD WITHVALUES
 * with pairs. All else is the same, so the bytes of strings are copied, and only the lengths are read.
 */
#ifndef CFFI_CDEF
#pragma once
#include "resp_codec.h"

enum resp_shape { SHAPE_PLAIN = 0, SHAPE_MAP, SHAPE_PAIRS };

struct resp_lift {
    uint8_t in_line;      /* the rest of a line is copied */
    uint8_t line_bytes;
    uint8_t line[32];     /* the beginning of a line with a length */
    uint8_t shape;        /* of the current reply */
    uint8_t pairs;        /* its items come in pairs */
    uint8_t transaction;  /* it is EXEC's reply, whose items are replies of their own */
    int64_t transaction_count;  /* of its commands */
    uint64_t raw_left;    /* bytes of a string, with its end of line */
    uint64_t open;        /* values that still belong to the current reply */
    uint32_t asked;       /* where in `commands` the next command begins */
};

/* Convert the next bytes of the replies to these packed commands (resp_connection.h). Without
 * commands there is one reply. Returns 0, or -1 if they are not valid replies. */
int resp_lift_add(struct resp_lift *lift, struct text *to, const struct text *commands,
                  const uint8_t *at, uint64_t length);
/* Measure the packed command at `at`. Returns its length, or -1 if it is invalid. For EXEC,
 * `*transaction` is the number of commands that follow in the transaction, else 0. */
int64_t packed_command(const uint8_t *at, uint64_t available, int64_t *transaction);
#endif
