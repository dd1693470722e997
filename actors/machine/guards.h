/* The fast path for *guards*. A guard is a method's `allow=`, which names the callers who may use the method: the
 * actor's owner, for example, or those that a function returns. `check_access` in execution.py is the same in Python.
 *
 * This is access control, so C only ever says yes. Python defines who is admitted, gets every case that is not a plain
 * yes, and makes every refusal. tests/actors/machine/test_guards_in_c.py compares the two.
 */
#pragma once
#include "command_loop.h"

/* Room for the `str` of a key that is not a string. The longest is a UUID's. */
enum { OWNER_NAME_BYTES = 37 };

/* Return the name of the caller who owns the actor with this key. The name is the key's `str`, and points into the key
 * or into the buffer. Its length is 0 if the key names nobody. */
struct caller_name owner_of(const struct actors *actors, const uint8_t *key, size_t key_bytes, char buffer[OWNER_NAME_BYTES]);

/* Whether the target's guard admits the caller, or has a function that may. 0 leaves the request to Python. */
int may_admit(const struct target *target, const struct execution *execution);

/* Run the guard's function. The instance is NULL if the actor does not exist; its key must then be valid. Returns None if the
 * function names the caller, and otherwise Python's refusal, as (status, id, text). NULL: an exception is set. */
PyObject *run_guard(struct command_loop *self, const struct target *target, const struct execution *execution, PyObject *instance);
