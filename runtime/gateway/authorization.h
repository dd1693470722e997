/* authorization: which token a client has presented, and whether its role permits a request.
 *
 * This is a part of the gateway, the process that owns the sockets. A *token* is a client's secret, and its *role* is a
 * set of rights (tokens.py). A *caller* is the end user on whose behalf a trusted client, such as a web server, makes a
 * request.
 *
 * Nothing that a role forbids reaches the replica's other processes. But a forbidden command must still use up its
 * request number, and get the same reply if it is sent again. So leftfold's own request `Denied` is logged in its
 * place. Other forbidden requests are answered here. Operators' requests and refusals are noted in gateway_report for
 * the audit log. A replica without tokens permits everything and notes nothing.
 */
/* Python calls none of this. */
#ifndef CFFI_CDEF
#pragma once
#include "connections.h"

/* Returns 1 + the index of this token, or 0 if there is no such token. */
int token_find(const struct gateway_limits *limits, const uint8_t *presented, uint32_t length);

/* Return the rights (`enum right`) that the connection's token lacks; 0 if it has presented no token. */
static inline uint32_t connection_lacks(const struct gateway *gateway,
                                        const struct connection *connection)
{
    return connection->token ? gateway->limits.tokens[connection->token - 1].lacks : 0;
}

enum verdict {
    VERDICT_PERMITTED,
    VERDICT_ANSWERED,  /* the client has been sent the rejection, or the connection is closed */
    VERDICT_REPLACED   /* the caller forwards `denial` instead */
};
enum { DENIAL_BYTES_MAX = WIRE_COMMAND_BYTES + sizeof((struct client_token *)0)->denial };

/* Authorize a complete, valid frame. The connection must have presented a token. */
enum verdict authorize(struct gateway *gateway, struct connection *connection, const uint8_t *frame,
                       uint8_t denial[DENIAL_BYTES_MAX]);

/* Mark a command's slot if the token may not name callers, so that it cannot use a session that has one. The gateway
 * cannot check that itself: only the replicated state knows a session's caller, since a client resumes without another
 * OPEN. */
void restrict_to_role(const struct gateway *gateway, const struct connection *connection, uint8_t *slot);
#endif
