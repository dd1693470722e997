/* resp_clients: the CLIENT command, which names, lists and closes Redis client connections. */
#ifndef CFFI_CDEF
#pragma once
#include "resp_connection.h"

/* Write the answer to the server's current request. */
void resp_client_command(struct gateway *gateway, struct resp_client *client, struct text *answer);
/* Set the client's name. Returns 0, or -1 after writing why the name is not allowed. */
int resp_set_name(struct resp_client *client, const struct resp_word *name, struct text *answer);
/* Write the local (`own`) or remote address of the connection; `to` has RESP_ADDRESS_MAX bytes. */
void resp_write_address(const struct connection *connection, int own, char *to);
#endif
