/* resp_builtins: the Redis commands that the gateway answers itself.
 *
 * HELLO, AUTH, COMMAND, CONFIG, SAVE, PING, ECHO, SELECT, QUIT, RESET, MULTI and DISCARD. EXEC is in resp_requests.c,
 * CLIENT in resp_clients.c, INFO in resp_status.c. Where redis-cli, redis-benchmark and redis-py depend on the answer,
 * it is the one that Redis gives, errors included; elsewhere it is as short as they allow.
 */
#ifndef CFFI_CDEF
#pragma once
#include "resp_connection.h"

/* The version of Redis that the commands follow. */
#define RESP_VERSION "7.0.15"

struct gateway;
/* Write the answer to the server's current request. HELLO, AUTH and others also change the
 * client. */
void resp_answer_builtin(struct gateway *gateway, struct resp_client *client, uint32_t builtin,
                         struct text *answer);
/* Whether the word is `text`, which is in upper case. The word may be in any case. */
int word_is(const struct resp_word *word, const char *text);
/* Add client-supplied bytes to an error message, with line breaks replaced by spaces. */
void text_quote(struct text *text, const uint8_t *bytes, uint32_t length, uint32_t length_max,
                int lower);
void wrong_arity(struct text *answer, const struct resp_word *name);
/* Answer a subcommand that is not among the `supported` ones: HELP lists those, and any other is
 * an error. */
void resp_other_subcommand(struct text *answer, const struct resp_word *subcommand,
                           const char *command, const char *supported);
#endif
