/* Diverts some calls of a handler to Python (handler_calls.py), which refuses them or computes their result.
 *
 * A handler must give the same results on every replica, and functions such as `time.time` or `math.exp` do not.
 * While a handler runs, its thread has a *mode*, whose bits say which kinds of calls are intercepted
 * (handler_calls.h). An intercepted call goes to a *substitute*, a Python function that gets the original as its
 * first argument.
 *
 * A built-in function is intercepted by replacing the C function in its PyMethodDef, and `**` by replacing the slot
 * of `float`. Both places are private to CPython (type_object.h). The function objects keep their identity, so it
 * does not matter when or under which name a module imported them. Outside of handlers, and in other threads, the
 * call goes straight to the original. A handler that makes no such call only pays for setting `running`.
 *
 * A call arrives at its function's entry point, which leads to `call_simple` or `call_fast`, by its calling
 * convention. Both take the first of these routes that applies:
 *
 * 1. The clock and randomness are *sources*. In the mode LOGGED_SOURCES, the log may answer a call of one with a value
 *    that all replicas share, and `use_of_source` decides whether it does.
 * 2. If the mode does not cover the function, the original runs.
 * 3. `sum` and `breakpoint` have their own functions, and some functions get a list in place of a set.
 * 4. A `math` function keeps the original's result if that is provably the nearest float.
 * 5. The substitute runs.
 *
 * After those routes, the file has the entry points and `intercept`, which installs one; then `**`; and last the other
 * functions for Python. A variable whose name begins with `new_` holds a reference that must be released.
 */
#include "handler_calls.h"
#include "logged_sources.h"
#include "nearest_float.h"
#include "type_object.h"

/* One intercepted function. `definition` is CPython's own, which now points to an entry point of this file, and
 * `original` is a copy of it from before. The function is intercepted if the thread's mode has a bit of `mode`. */
struct intercepted {
    PyMethodDef *definition, original;
    int mode;
    PyObject *substitute; /* is called with the original and its arguments; None: a set argument is just sorted */
    PyObject *only_self;  /* the one object whose method is meant; NULL: any */
    const struct float_function *float_function; /* the proofs for a `math` function (nearest_float.c), or NULL */
    PyObject *answer; /* in LOGGED_SOURCES, it is called with `self` and the arguments; NULL: the log has none */
    int is_draw;      /* whether `answer` draws random numbers; otherwise it reads the clock */
};

enum { INTERCEPTED_MAX = 100 };

static struct intercepted functions[INTERCEPTED_MAX];
static size_t functions_count;
static hashfunc original_hash;
static ternaryfunc original_power;
/* The substitutes of `**` and of `sum`. That of `sum` computes nothing, and only chooses a version of Python. */
static PyObject *power_substitute, *choose_sum;

static THREAD_LOCAL struct running_handler running;

int running_mode(void) { return running.mode; }

void set_running_mode(int mode) { running.mode = mode; }

struct handler_thread begin_handlers(void)
{
    /* Finalizers of unrelated garbage must not be attributed to a handler. */
    return (struct handler_thread){.running = &running, .was_collecting = PyGC_Disable()};
}

void end_handlers(struct handler_thread *thread)
{
    thread->running = NULL;
    if (thread->was_collecting)
        PyGC_Enable();
}

PyObject *call_in_mode(int mode, PyObject *call, PyObject *const *arguments, size_t count, PyObject *names)
{
    struct handler_thread thread = begin_handlers();
    PyObject *new_result = call_in_thread(thread.running, mode, PyObject_Vectorcall, call, arguments, count, names);
    end_handlers(&thread);
    return new_result;
}

/* End a handler that has made a forbidden call. The exception of that call is its *refusal*, which `fail_handler` has
 * stored. The handler fails with it even if it has caught it, so the result is dropped. Only a pending MemoryError or
 * KeyboardInterrupt takes precedence. */
PyObject *end_refused(PyObject *new_result)
{
    PyObject *new_refusal = running.refusal;
    running.refusal = NULL;
    int has_urgent_error =
        !new_result && (PyErr_ExceptionMatches(PyExc_MemoryError) || PyErr_ExceptionMatches(PyExc_KeyboardInterrupt));
    if (!has_urgent_error) {
        Py_XDECREF(new_result);
        PyErr_SetObject((PyObject *)Py_TYPE(new_refusal), new_refusal);
    }
    Py_DECREF(new_refusal);
    return NULL;
}

PyObject *call_unintercepted(PyObject *function, PyObject *new_arguments, PyObject *named)
{
    if (!new_arguments)
        return NULL;
    int mode = running.mode;
    running.mode = 0;
    /* The function may import a module on its first use. That must not depend on how much stack the handler has
     * left. */
    struct stack_limits limits = allow_stack(STACK_CALLS_MIN);
    PyObject *new_result = PyObject_Call(function, new_arguments, named);
    restore_stack(limits);
    running.mode = mode;
    Py_DECREF(new_arguments);
    return new_result;
}

/* Built-in functions */

/* Return whether the running handler's call of this function, on this object, is intercepted. */
static int applies(const struct intercepted *function, PyObject *self)
{
    return (running.mode & function->mode) && (!function->only_self || function->only_self == self);
}

/* Call a function's substitute, with the original as its first argument. */
static PyObject *substitute(struct intercepted *function, PyObject *self, PyObject *const *arguments, Py_ssize_t count,
                            PyObject *names)
{
    PyObject *new_original = PyCFunction_New(&function->original, self);
    PyObject *new_named = NULL;
    PyObject *new_arguments = new_original ? pack_arguments(new_original, arguments, count, names, &new_named) : NULL;
    PyObject *new_result = call_unintercepted(function->substitute, new_arguments, new_named);
    Py_XDECREF(new_named);
    Py_XDECREF(new_original);
    return new_result;
}

/* Call the original, with a list of the members in place of a set. */
static PyObject *call_with_members(const struct intercepted *function, PyObject *self, PyObject *items)
{
    PyObject *new_items = in_reading_order(items);
    PyObject *new_result = new_items ? function->original.ml_meth(self, new_items) : NULL;
    Py_XDECREF(new_items);
    return new_result;
}

/* Return the result of a `math` function, if it is provably the one that all machines must give (nearest_float.c).
 * Otherwise release it and return NULL without an exception, so that the caller computes it with the substitute. */
static PyObject *if_nearest(const struct intercepted *function, const double *floats, Py_ssize_t count, PyObject *new_result)
{
    if (new_result && is_nearest(function->float_function, floats, count, PyFloat_AsDouble(new_result)))
        return new_result;
    Py_XDECREF(new_result);
    PyErr_Clear();
    return NULL;
}

/* Call the original of a `math` function, and return its result as `if_nearest` does. */
static PyObject *try_simple_math(const struct intercepted *function, PyObject *self, PyObject *argument)
{
    PyObject *arguments[2] = {argument};
    Py_ssize_t count = 1;
    if (function->original.ml_flags & METH_VARARGS) {
        count = Py_SIZE(argument);
        for (Py_ssize_t at = 0; at < count && at < 2; at++)
            arguments[at] = PyTuple_GetItem(argument, at);
    }
    double floats[2];
    if (!read_floats(arguments, count, floats))
        return NULL;
    return if_nearest(function, floats, count, function->original.ml_meth(self, argument));
}

/* The clock and randomness */

/* What becomes of a call of the clock or of randomness: deciding has raised an exception, the original runs, the
 * substitute runs, or the function's `answer` derives a value from the log. */
enum source_use { SOURCE_FAILED, SOURCE_ORIGINAL, SOURCE_SUBSTITUTED, SOURCE_ANSWERED };

/* Return whether the log may answer the running handler's calls of this function. */
static int is_logged(const struct intercepted *function) { return function->answer && running.mode & LOGGED_SOURCES; }

/* Whether a function such as `gmtime` is given a time. It reads the clock only if that argument is missing or None. */
static int is_given_time(const struct intercepted *function, PyObject *arguments)
{
    Py_ssize_t position = strcmp(function->original.ml_name, "strftime") == 0 ? 1 : 0; /* its format comes first */
    return Py_SIZE(arguments) > position && PyTuple_GET_ITEM(arguments, position) != Py_None;
}

/* Decide what becomes of a call of the clock or of randomness. The first of these cases applies:
 *
 * 1. Code that only one replica runs, such as a client's query, may draw real random numbers (DRAWS_FREELY).
 * 2. A `Random` of the app's own is *fresh* if the running command has seeded it. It then gives the same numbers on
 *    every replica, so the original runs. Any other one has a state that depends on the process's past.
 * 3. Code that must not advance the log's generator, such as a query within a command, gets no random numbers from
 *    the log (DRAWS_NOTHING).
 * 4. A call by the app's own code is answered from the log.
 * 5. A call by other code, such as a library, goes to the substitute if calls are checked.
 *
 * In each case without an answer or the original, the substitute decides whether to refuse the call. */
static enum source_use use_of_source(const struct intercepted *function, PyObject *self)
{
    enum drawing drawing = drawing_now();
    if (function->is_draw && drawing == DRAWS_FREELY)
        return SOURCE_ORIGINAL;
    if (function->only_self && function->only_self != self) { /* a generator of the app's own */
        int is_fresh = is_seeded(self);
        if (is_fresh < 0)
            return SOURCE_FAILED;
        return is_fresh ? SOURCE_ORIGINAL : SOURCE_SUBSTITUTED;
    }
    if (function->is_draw && drawing == DRAWS_NOTHING)
        return SOURCE_SUBSTITUTED;
    int is_from_app = is_called_by_app();
    if (is_from_app < 0)
        return SOURCE_FAILED;
    if (is_from_app)
        return SOURCE_ANSWERED;
    return running.mode & CHECKED_CALLS ? SOURCE_SUBSTITUTED : SOURCE_ORIGINAL;
}

/* Return the value that the function's `answer` derives from the log. If that declines with NotImplemented, the
 * substitute runs instead. */
static PyObject *call_answer(struct intercepted *function, PyObject *self, PyObject *const *arguments, Py_ssize_t count,
                             PyObject *names)
{
    enum { ARGUMENTS_MAX = 1 };
    Py_ssize_t total = count + (names ? Py_SIZE(names) : 0);
    if (total > ARGUMENTS_MAX)
        return PyErr_Format(PyExc_TypeError, "%s() takes at most 1 argument (%zd given)", function->original.ml_name, total);
    PyObject *all[1 + ARGUMENTS_MAX] = {self, total ? arguments[0] : NULL};
    PyObject *new_answer = PyObject_Vectorcall(function->answer, all, 1 + (size_t)count, names);
    if (new_answer != Py_NotImplemented)
        return new_answer;
    Py_DECREF(new_answer);
    return substitute(function, self, arguments, count, names);
}

/* Make the call in the way that `use` says, which is anything but SOURCE_ORIGINAL. */
static PyObject *divert_source(enum source_use use, struct intercepted *function, PyObject *self, PyObject *const *arguments,
                               Py_ssize_t count, PyObject *names)
{
    if (use == SOURCE_FAILED)
        return NULL;
    if (use == SOURCE_ANSWERED)
        return call_answer(function, self, arguments, count, names);
    return substitute(function, self, arguments, count, names);
}

/* Handle a call of an intercepted function whose convention is METH_NOARGS, METH_O or METH_VARARGS. */
__attribute__((noinline)) static PyObject *call_simple(struct intercepted *function, PyObject *self, PyObject *argument)
{
    /* With METH_VARARGS, `argument` is the tuple of all arguments. With METH_NOARGS, it is NULL. */
    int is_packed = function->original.ml_flags & METH_VARARGS;
    if (is_logged(function) && !(is_packed && is_given_time(function, argument))) {
        enum source_use use = use_of_source(function, self);
        if (use == SOURCE_ORIGINAL)
            return function->original.ml_meth(self, argument);
        if (is_packed)
            return divert_source(use, function, self, &PyTuple_GET_ITEM(argument, 0), Py_SIZE(argument), NULL);
        return divert_source(use, function, self, &argument, argument != NULL, NULL);
    }
    if (!applies(function, self))
        return function->original.ml_meth(self, argument);
    /* `list.extend` and `join` need nothing special unless their argument is a set. They are the only functions of
     * SORTED_SETS that get here with an argument. */
    if (function->mode == SORTED_SETS && argument && !PyAnySet_Check(argument))
        return function->original.ml_meth(self, argument);
    PyObject *new_nearest = function->float_function ? try_simple_math(function, self, argument) : NULL;
    if (new_nearest)
        return new_nearest;
    /* Only `join` gets here without a substitute. It just needs a list in place of the set. */
    if (function->substitute == Py_None)
        return call_with_members(function, self, argument);
    if (!is_packed)
        return substitute(function, self, &argument, argument != NULL, NULL);
    /* The arguments are a tuple already, so just put the original in front of them. */
    PyObject *new_first = Py_BuildValue("(N)", PyCFunction_New(&function->original, self));
    PyObject *new_arguments = new_first ? PySequence_Concat(new_first, argument) : NULL;
    Py_XDECREF(new_first);
    return call_unintercepted(function->substitute, new_arguments, NULL);
}

typedef PyObject *(*fast_function)(PyObject *, PyObject *const *, Py_ssize_t);
typedef PyObject *(*named_function)(PyObject *, PyObject *const *, Py_ssize_t, PyObject *);
#define CAST(type, function) ((type)(void (*)(void))(function))

static inline PyObject *call_original(const struct intercepted *function, PyObject *self, PyObject *const *arguments,
                                      Py_ssize_t count, PyObject *names)
{
    if (function->original.ml_flags & METH_KEYWORDS)
        return CAST(named_function, function->original.ml_meth)(self, arguments, count, names);
    return CAST(fast_function, function->original.ml_meth)(self, arguments, count);
}

/* Ask the substitute of `sum` which version of Python to imitate. Returns a bit of ANY_SUM, or 0 with an
 * exception. */
static int choose_sum_version(void)
{
    PyObject *new_version = call_unintercepted(choose_sum, Py_BuildValue("(i)", running.mode & ANY_SUM), NULL);
    int version = new_version ? (int)PyLong_AsLong(new_version) : 0;
    Py_XDECREF(new_version);
    return version;
}

/* Compute `sum` as the chosen version of Python does. Interception stays on, since the iterable may be a generator
 * with the handler's own code. Wrong arguments go to the original, which raises the usual error. */
static PyObject *call_sum(const struct intercepted *function, PyObject *self, PyObject *const *arguments, Py_ssize_t count,
                          PyObject *names)
{
    Py_ssize_t total = count + (names ? Py_SIZE(names) : 0);
    PyObject *start = total == 2 ? arguments[1] : NULL;
    if (!count || total > 2)
        return call_original(function, self, arguments, count, names);
    int has_unknown_keyword = total > count && PyUnicode_CompareWithASCIIString(PyTuple_GetItem(names, 0), "start") != 0;
    int starts_with_text = start && (PyUnicode_Check(start) || PyBytes_Check(start) || PyByteArray_Check(start));
    if (has_unknown_keyword || starts_with_text)
        return call_original(function, self, arguments, count, names);
    choose_sum = function->substitute; /* for `choose_sum_version`, a callback that takes no arguments */
    return portable_sum(arguments[0], start, choose_sum_version);
}

/* Handle `breakpoint()`. The substitute only says whether to stop, and the original is called from here: a debugger
 * stops in the Python frame that calls it, which has to be the handler's. */
static PyObject *call_breakpoint(struct intercepted *function, PyObject *self, PyObject *const *arguments, Py_ssize_t count,
                                 PyObject *names)
{
    PyObject *new_stops = call_unintercepted(function->substitute, PyTuple_New(0), NULL);
    if (!new_stops)
        return NULL;
    int stops = new_stops == Py_True;
    Py_DECREF(new_stops);
    if (!stops)
        Py_RETURN_NONE;
    PyObject *new_original = PyCFunction_New(&function->original, self), *new_named = NULL;
    PyObject *new_arguments = new_original ? pack_arguments(NULL, arguments, count, names, &new_named) : NULL;
    PyObject *new_result = call_unintercepted(new_original, new_arguments, new_named);
    Py_XDECREF(new_named);
    Py_XDECREF(new_original);
    return new_result;
}

/* Handle a call of an intercepted function whose convention is METH_FASTCALL, with or without METH_KEYWORDS. */
__attribute__((noinline)) static PyObject *call_fast(struct intercepted *function, PyObject *self,
                                                     PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    if (is_logged(function)) {
        enum source_use use = use_of_source(function, self);
        if (use == SOURCE_ORIGINAL)
            return call_original(function, self, arguments, count, names);
        return divert_source(use, function, self, arguments, count, names);
    }
    if (!applies(function, self))
        return call_original(function, self, arguments, count, names);
    if (function->mode == ANY_SUM)
        return call_sum(function, self, arguments, count, names);
    if (function->mode == BREAKPOINTS)
        return call_breakpoint(function, self, arguments, count, names);
    double floats[2];
    if (function->float_function && !names && read_floats(arguments, count, floats)) {
        PyObject *new_nearest = if_nearest(function, floats, count, call_original(function, self, arguments, count, NULL));
        if (new_nearest)
            return new_nearest;
    }
    if (function->mode != SORTED_SETS)
        return substitute(function, self, arguments, count, names);
    /* dict.fromkeys and sorted get a list in place of a set. Interception stays on: a sort key is the handler's own code. */
    enum { ARGUMENTS_MAX = 3 };
    Py_ssize_t total = count + (names ? Py_SIZE(names) : 0);
    if (!count || total > ARGUMENTS_MAX || !PyAnySet_CheckExact(arguments[0]))
        return call_original(function, self, arguments, count, names);
    PyObject *replaced[ARGUMENTS_MAX] = {sorted_members(arguments[0])};
    for (Py_ssize_t at = 1; at < total; at++)
        replaced[at] = arguments[at];
    PyObject *new_result = replaced[0] ? call_original(function, self, replaced, count, names) : NULL;
    Py_XDECREF(replaced[0]);
    return new_result;
}

/* A C function cannot tell which method it was called as, so each of `functions` has its own entry points, which know
 * its index. These macros define `simple_0`, `fast_0` and `named_0`, and so on up to 99, and list them in a table. */
#define TEN(X, n) X(n##0) X(n##1) X(n##2) X(n##3) X(n##4) X(n##5) X(n##6) X(n##7) X(n##8) X(n##9)
#define HUNDRED(X) TEN(X, ) TEN(X, 1) TEN(X, 2) TEN(X, 3) TEN(X, 4) TEN(X, 5) TEN(X, 6) TEN(X, 7) TEN(X, 8) TEN(X, 9)
#define DEFINE(n)                                                                                                      \
    static PyObject *simple_##n(PyObject *self, PyObject *arg) { return call_simple(&functions[n], self, arg); }       \
    static PyObject *fast_##n(PyObject *self, PyObject *const *arguments, Py_ssize_t count)                            \
    {                                                                                                                  \
        return call_fast(&functions[n], self, arguments, count, NULL);                                                 \
    }                                                                                                                  \
    static PyObject *named_##n(PyObject *self, PyObject *const *arguments, Py_ssize_t count, PyObject *names)          \
    {                                                                                                                  \
        return call_fast(&functions[n], self, arguments, count, names);                                                \
    }
#define LIST(n) {simple_##n, CAST(PyCFunction, fast_##n), CAST(PyCFunction, named_##n)},

HUNDRED(DEFINE)
static const struct {
    PyCFunction simple, fast, named;
} entry_points[INTERCEPTED_MAX] = {HUNDRED(LIST)};

/* Return the entry point for `functions[number]` with this calling convention, or NULL if the convention has none. */
static PyCFunction entry_point(size_t number, int flags)
{
    switch (flags & ~METH_CLASS) {
    case METH_NOARGS:
    case METH_O:
    case METH_VARARGS:
        return entry_points[number].simple;
    case METH_FASTCALL:
        return entry_points[number].fast;
    case METH_FASTCALL | METH_KEYWORDS:
        return entry_points[number].named;
    default:
        return NULL;
    }
}

static struct intercepted *find(const PyMethodDef *definition)
{
    for (size_t at = 0; at < functions_count; at++)
        if (functions[at].definition == definition)
            return &functions[at];
    return NULL;
}

/* Hash a built-in function as if it were not intercepted. Its hash derives from the address of its C function, and
 * must not change, because sets such as os.supports_fd already hold functions. */
static Py_hash_t hash_as_before(PyObject *object)
{
    struct function_object *function = (struct function_object *)object;
    struct intercepted *entry = find(function->definition);
    if (!entry)
        return original_hash(object);
    function->definition = &entry->original;
    Py_hash_t hash = original_hash(object);
    function->definition = entry->definition;
    return hash;
}

/* intercept(function, mode, substitute, only_self): divert the calls of a built-in function from now on. The last
 * argument is optional. A second call for the same function does nothing. */
static PyObject *intercept(PyObject *module, PyObject *arguments)
{
    (void)module;
    PyObject *object, *instead, *only_self = NULL;
    int mode;
    if (!require_known_layouts() || !PyArg_ParseTuple(arguments, "O!iO|O", &PyCFunction_Type, &object, &mode, &instead, &only_self))
        return NULL;
    PyMethodDef *definition = ((struct function_object *)object)->definition;
    if (find(definition))
        Py_RETURN_NONE;
    struct type_object *type = layout_of(&PyCFunction_Type);
    PyCFunction entry = functions_count < INTERCEPTED_MAX ? entry_point(functions_count, definition->ml_flags) : NULL;
    if (!entry || definition->ml_meth != PyCFunction_GetFunction(object)) {
        refuse_python("a built-in function cannot be intercepted");
        return NULL;
    }
    if (!original_hash) {
        original_hash = type->hash;
        type->hash = hash_as_before;
    }
    const struct float_function *float_function = mode == PORTABLE_FLOATS ? float_function_named(definition->ml_name) : NULL;
    functions[functions_count++] = (struct intercepted){
        .definition = definition,
        .original = *definition,
        .mode = mode,
        .substitute = Py_NewRef(instead),
        .only_self = Py_XNewRef(only_self),
        .float_function = float_function,
    };
    definition->ml_meth = entry;
    Py_RETURN_NONE;
}

/* answer_from_log(function, answer, is_draw): give an intercepted function its `answer`. */
static PyObject *answer_from_log(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *object, *answer;
    int is_draw;
    if (!PyArg_ParseTuple(arguments, "O!Op", &PyCFunction_Type, &object, &answer, &is_draw))
        return NULL;
    struct intercepted *function = find(((struct function_object *)object)->definition);
    if (!function) {
        refuse_python("a built-in function cannot be answered");
        return NULL;
    }
    Py_XSETREF(function->answer, Py_NewRef(answer));
    function->is_draw = is_draw;
    Py_RETURN_NONE;
}

/* `**` */

/* The replacement for the `**` of floats. */
static PyObject *power(PyObject *base, PyObject *exponent, PyObject *modulus)
{
    PyObject *new_result = original_power(base, exponent, modulus);
    if (!(running.mode & PORTABLE_FLOATS) || !new_result || !PyFloat_CheckExact(new_result))
        return new_result;
    double x = PyFloat_AsDouble(base), y = PyFloat_AsDouble(exponent);
    /* The most common powers need no proof, since a product and a square root round identically on all CPUs. */
    int is_square_or_root = y == 2 || (y == 0.5 && x > 0);
    if (!is_square_or_root && !PyErr_Occurred() && is_nearest(FLOAT_POWER, (double[]){x, y}, 2, PyFloat_AsDouble(new_result)))
        return new_result;
    Py_DECREF(new_result);
    if (PyErr_Occurred())
        return NULL;
    if (is_square_or_root)
        return PyFloat_FromDouble(y == 2 ? x * x : sqrt(x));
    return call_unintercepted(power_substitute, Py_BuildValue("dd", x, y), NULL);
}

static PyObject *intercept_power(PyObject *module, PyObject *replacement)
{
    (void)module;
    if (original_power)
        Py_RETURN_NONE;
    if (!require_known_layouts())
        return NULL;
    struct number_methods *methods = layout_of(&PyFloat_Type)->number;
    power_substitute = Py_NewRef(replacement);
    original_power = methods->power;
    methods->power = power;
    Py_RETURN_NONE;
}

/* For Python */

/* with_sorted_sets(function, argument): make the call with all sets iterating in sorted order. */
static PyObject *with_sorted_sets(PyObject *module, PyObject *const *arguments, Py_ssize_t count)
{
    (void)module;
    if (count != 2)
        return PyErr_Format(PyExc_TypeError, "it takes two arguments");
    int mode = running.mode;
    running.mode |= SORTED_SETS | ENCODING;
    PyObject *new_result = PyObject_Vectorcall(arguments[0], arguments + 1, 1, NULL);
    running.mode = mode;
    return new_result;
}

/* if_checked(checks, key, value): call `checks[key](key, value)` if there is one, and the mode has CHECKED_CALLS. */
static PyObject *if_checked(PyObject *module, PyObject *const *arguments, Py_ssize_t count)
{
    (void)module;
    if (count != 3)
        return PyErr_Format(PyExc_TypeError, "it takes three arguments");
    PyObject *check = running.mode & CHECKED_CALLS ? PyDict_GetItem(arguments[0], arguments[1]) : NULL;
    if (!check)
        Py_RETURN_NONE;
    return call_unintercepted(check, PyTuple_Pack(2, arguments[1], arguments[2]), NULL);
}

/* swap_call_mode(mode): set the thread's mode, and return the former one. */
static PyObject *swap_call_mode(PyObject *module, PyObject *arguments)
{
    (void)module;
    int before = running.mode;
    return PyArg_ParseTuple(arguments, "i", &running.mode) ? PyLong_FromLong(before) : NULL;
}

/* fail_handler(refusal): make the running handler end with this exception, whatever it catches. */
static PyObject *fail_handler(PyObject *module, PyObject *refusal)
{
    (void)module;
    if (!running.refusal)
        running.refusal = Py_NewRef(refusal);
    Py_RETURN_NONE;
}

static PyObject *create_in_mode(PyObject *module, PyObject *arguments)
{
    (void)module;
    int mode;
    PyObject *class;
    return PyArg_ParseTuple(arguments, "iO", &mode, &class) ? call_in_mode(mode, class, NULL, 0, NULL) : NULL;
}

static PyMethodDef methods[] = {
    {"intercept", intercept, METH_VARARGS,
     "(built-in function, mode, substitute[, the only self]): in this mode, substitute(original, ...) is called."},
    {"answer_from_log", answer_from_log, METH_VARARGS,
     "(intercepted function, answer, whether it draws): in LOGGED_SOURCES, the app's calls get answer(self, ...)."},
    {"intercept_power", intercept_power, METH_O, "(substitute): it computes `**` of two floats, in PORTABLE_FLOATS."},
    {"with_sorted_sets", CAST(PyCFunction, with_sorted_sets), METH_FASTCALL, "(function, value): call it in SORTED_SETS."},
    {"if_checked", CAST(PyCFunction, if_checked), METH_FASTCALL,
     "(checks by event, event, details): in CHECKED_CALLS, call check(event, details), if there is one."},
    {"swap_call_mode", swap_call_mode, METH_VARARGS, "(mode): set it for this thread; returns the one before."},
    {"fail_handler", fail_handler, METH_O, "(exception): the running handler ends with it, whatever it does next."},
    {"create_in_mode", create_in_mode, METH_VARARGS, "(mode, class): an instance, made as in a handler."},
    {NULL, NULL, 0, NULL},
};

int add_handler_calls(PyObject *module)
{
    return add_nearest_float(module) && add_logged_sources(module) && PyModule_AddFunctions(module, methods) == 0 &&
           PyModule_AddIntMacro(module, PORTABLE_FLOATS) == 0 &&
           PyModule_AddIntMacro(module, CHECKED_CALLS) == 0 && PyModule_AddIntMacro(module, TRACKED_WRITES) == 0 &&
           PyModule_AddIntMacro(module, SORTED_SETS) == 0 && PyModule_AddIntMacro(module, TABLE_ORDER) == 0 &&
           PyModule_AddIntMacro(module, SUM_3_11) == 0 && PyModule_AddIntMacro(module, SUM_3_12) == 0 &&
           PyModule_AddIntMacro(module, SUM_3_14) == 0 && PyModule_AddIntMacro(module, ANY_SUM) == 0 &&
           PyModule_AddIntMacro(module, BREAKPOINTS) == 0 && PyModule_AddIntMacro(module, LOGGED_SOURCES) == 0;
}
