/* Decides how to answer a handler's call of the clock or of randomness. Every replica must get the same answer, so
 * both come from the log. handler_calls.c intercepts the call and asks these questions; see logged_sources.c. */
#pragma once
#include "handler_calls.h"

/* Where the running code gets random numbers. Only code that draws from the log advances the clock. */
enum drawing {
    DRAWS_FREELY,  /* one replica runs it, and it leaves no state */
    DRAWS_NOTHING, /* a query within a command, or a trial outside of any */
    DRAWS_FROM_LOG, /* every replica runs it, as a command */
};

enum drawing drawing_now(void);
/* Whether the app's own code is calling, and every replica runs it equally often. -1: an exception is set. */
int is_called_by_app(void);
/* Whether the running command has seeded this `Random`. -1: an exception is set. */
int is_seeded(PyObject *generator);
int add_logged_sources(PyObject *module);
