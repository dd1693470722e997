/* Gives a handler the same room on the stack, however deep its caller is.
 *
 * Python's recursion limit counts all frames of a thread, including the machine's own below the handler. Their number
 * differs, for example between a replica and a test, so a deeply recursive handler could succeed in one and raise
 * RecursionError in the other. `allow_stack` therefore sets the limit to the current depth plus a fixed number of
 * calls, the *allowance*. `restore_stack` puts the old limit back. After the app's own code, `end_allowance` does so
 * instead, and also notes whether that code has raised the limit.
 *
 * CPython has no public function for the current depth, so this file reads it from the thread's state.
 */
#include "stack_allowance.h"

#include "type_object.h"

#include <limits.h>

enum { WORDS_SEARCHED = 24 };

/* Two neighboring fields of CPython's thread state. The current depth is `limit - remaining`. */
struct recursion_counter {
    int remaining, limit;
};

static size_t counter_offset;
/* The highest recursion limit that the app's code has set, or 0. All later handlers get at least that many calls. A
 * module that calls `sys.setrecursionlimit` when a handler imports it does so only once in each process. If that
 * were forgotten, the first command after a restart would have more room than the same command on another replica. */
static int raised_calls;

static struct recursion_counter counter_at(size_t offset)
{
    struct recursion_counter counter;
    memcpy(&counter, (const char *)PyThreadState_Get() + offset, sizeof counter);
    return counter;
}

/* Find the offset of the recursion counter in a thread's state. This moves the recursion limit by one and back, and
 * looks for the pair of integers that moves with it. */
static int find_counter(void)
{
    int limit = Py_GetRecursionLimit(), step = limit < INT_MAX ? 1 : -1;
    for (size_t offset = sizeof(int); !counter_offset && offset < WORDS_SEARCHED * sizeof(int); offset += sizeof(int)) {
        Py_SetRecursionLimit(limit + step);
        struct recursion_counter moved = counter_at(offset);
        Py_SetRecursionLimit(limit);
        struct recursion_counter usual = counter_at(offset);
        if (usual.limit == limit && moved.limit == limit + step && moved.remaining == usual.remaining + step)
            counter_offset = offset;
    }
    return counter_offset || refuse_python("its threads have an unknown layout");
}

struct stack_limits allow_stack(int calls)
{
    /* An allowance of 0 leaves the limit alone. A `before` of 0 tells the other functions that there is nothing to
     * restore. */
    if (!calls)
        return (struct stack_limits){0, 0};
    calls = calls < raised_calls ? raised_calls : calls;
    struct recursion_counter counter = counter_at(counter_offset);
    int depth = counter.limit - counter.remaining;
    int allowed = calls < INT_MAX - depth ? depth + calls : INT_MAX;
    struct stack_limits limits = {.before = Py_GetRecursionLimit(), .allowed = allowed};
    Py_SetRecursionLimit(limits.allowed);
    return limits;
}

void restore_stack(struct stack_limits limits)
{
    if (limits.before)
        Py_SetRecursionLimit(limits.before);
}

void end_allowance(struct stack_limits limits)
{
    int limit = Py_GetRecursionLimit();
    /* The app's limit counts from the bottom of the stack, so as an allowance it gives at least as much room. */
    if (limits.before && limit > limits.allowed)
        raised_calls = limit;
    restore_stack(limits);
}

PyObject *call_with_stack(int calls, PyObject *function, PyObject *const *arguments, size_t count)
{
    struct stack_limits limits = allow_stack(calls);
    PyObject *new_result = PyObject_Vectorcall(function, arguments, count, NULL);
    restore_stack(limits);
    return new_result;
}

static PyObject *call_from_python(PyObject *module, PyObject *const *arguments, Py_ssize_t count)
{
    (void)module;
    int calls;
    if (count < 2)
        return PyErr_Format(PyExc_TypeError, "it takes at least two arguments");
    return PyArg_Parse(arguments[0], "i", &calls) ? call_with_stack(calls, arguments[1], arguments + 2, (size_t)count - 2) : NULL;
}

int add_stack_allowance(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"call_with_stack", (PyCFunction)(void (*)(void))call_from_python, METH_FASTCALL,
         "(calls, function, *arguments): call it with room for this many nested calls, including its own."},
        {NULL, NULL, 0, NULL},
    };
    return find_counter() && PyModule_AddFunctions(module, functions) == 0 && PyModule_AddIntMacro(module, STACK_CALLS_MIN) == 0;
}
