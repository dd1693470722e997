/* resp_codec: parses RESP requests, writes RESP replies, and packs and unpacks msgpack for the
 * actors.
 *
 * RESP is the wire protocol of Redis. A request's *words* are the command's name and its arguments.
 *
 * It makes no system calls, and allocates memory only for a growing `text`. The parser accepts any
 * bytes and never reads past `available`. It returns RESP_READY, RESP_INCOMPLETE, or RESP_BROKEN
 * with the error message that Redis has for it. A request has at most request_bytes_max bytes. The
 * caller provides the memory for its words.
 *
 *   request  "*2\r\n$3\r\nGET\r\n$1\r\nk\r\n", or inline "GET k\r\n", quoted as in redis-cli
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>
#include <string.h>

enum { INLINE_BYTES_MAX = 16 * 1024, WORDS_MAX = 1024 * 1024, WORD_BYTES_MAX = 512 * 1024 * 1024 };

struct resp_word { const uint8_t *at; uint32_t length; };

enum resp_state { RESP_INCOMPLETE = 0, RESP_READY = 1, RESP_BROKEN = -1 };

struct resp_request {
    struct resp_word *words;  /* in: an array of words_max */
    uint32_t words_max;
    uint8_t *arena;           /* in: INLINE_BYTES_MAX, for the words of an inline request */
    uint32_t request_bytes_max;
    uint32_t count;           /* out: the number of words; 0: an empty request */
    uint32_t bytes;           /* out: the length of the request */
    char error[80];           /* out, if RESP_BROKEN: the message, without ERR and line break */
};

int resp_parse(struct resp_request *request, const uint8_t *bytes, uint64_t available);

/* Parse a signed 64-bit integer as Redis does: no '+', no leading zero, no space. Returns 0 or
 * -1. */
int resp_integer(const uint8_t *at, uint32_t length, int64_t *value);

/* A byte string that grows. After an allocation has failed, `failed` is set and nothing is
 * added. */
struct text { uint8_t *at; uint32_t length, capacity; int failed; };

uint8_t *text_room(struct text *text, uint32_t bytes);
void text_add(struct text *text, const void *bytes, uint32_t length);
void text_print(struct text *text, const char *format, ...) __attribute__((format(printf, 2, 3)));
void text_bulk(struct text *text, const void *bytes, uint32_t length);
void text_free(struct text *text);

/* msgpack */
void pack_array(struct text *text, uint32_t count);
void pack_map(struct text *text, uint32_t count);
void pack_text(struct text *text, const void *bytes, uint32_t length);
void pack_binary(struct text *text, const void *bytes, uint32_t length);
void pack_integer(struct text *text, int64_t value);
void pack_real(struct text *text, double value);
/* Write a msgpack value as a RESP2 reply. A map becomes an array of its keys and values; a map with
 * one field becomes that field's value. Returns the length of the msgpack value, or -1 if it is
 * invalid. */
int64_t resp_reply(struct text *text, const uint8_t *at, uint64_t available);
/* Read the head of an array or a binary: its count or length, and the size of the head. Returns 0
 * or -1. */
int unpack_array(const uint8_t *at, uint64_t available, uint32_t *count, uint32_t *head);
int unpack_binary(const uint8_t *at, uint64_t available, uint32_t *length, uint32_t *head);
int unpack_unsigned(const uint8_t *at, uint64_t available, uint64_t *value, uint32_t *head);
#endif
