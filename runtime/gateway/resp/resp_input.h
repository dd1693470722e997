/* resp_input: collects a request that is too large for the gateway's usual buffer.
 *
 * It parses only the lengths, looking at each byte once; resp_parse reads the request when it is
 * complete. A request that exceeds a limit is discarded in full, so that the connection stays
 * usable.
 */
#ifndef CFFI_CDEF
#pragma once
#include "resp_codec.h"

struct resp_input {
    struct text text;
    uint8_t begun;        /* there is a request */
    uint8_t complete;     /* all of it has arrived, or it is malformed */
    uint8_t line_bytes;   /* of `line` */
    uint8_t line[32];     /* the beginning of a line with a length */
    uint32_t words;       /* still to come; 0: their number is to come first */
    uint64_t word_left;   /* bytes of the current word, with its end of line */
    const char *refused;  /* why it is discarded */
    uint32_t exceeded;    /* the limit that it has exceeded, in bytes, or 0 */
};

/* The limits, and the bytes of all inputs together. */
struct resp_input_limits { uint32_t request_bytes_max, word_bytes_max; uint64_t all_bytes_max, *all_bytes; };

/* Take bytes of the request. Returns how many belong to it. */
uint64_t resp_input_add(struct resp_input *input, const struct resp_input_limits *limits,
                        const uint8_t *at, uint64_t length);
void resp_input_free(struct resp_input *input, uint64_t *all_bytes);
#endif
