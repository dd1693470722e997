/* resp_status: answers INFO, ROLE and SENTINEL, for which the gateway has asked the replica whether it
 * leads, and knows the addresses of the others.
 *
 * Each replica acts as a Sentinel that watches one master, "mymaster". It names no replicas for
 * reading, since only the leader answers reads; clients then read from the master.
 */
#ifndef CFFI_CDEF
#pragma once
#include "resp_connection.h"

/* Answer the part. `leads` says whether this replica is the leader; if not, `leader` is the
 * leader's address for leftfold clients, if known. `databases` is what the cache's INFO
 * returned. */
void resp_answer_status(struct gateway *gateway, struct connection *connection,
                        struct resp_part *part, int leads, const uint8_t *leader,
                        uint32_t leader_bytes, const uint8_t *databases, uint32_t databases_bytes);
/* Map a replica's address for leftfold clients to its address for Redis clients. Returns `serves`
 * unchanged if there is no mapping. */
const uint8_t *resp_address_of(const struct resp_server *server, const uint8_t *serves,
                               uint32_t *length);
#endif
