/* Fails a handler's loop over a dict once that dict has gained a key.
 *
 *     for shelf in self.stock:
 *         self.stock[shelf + 10] = self.stock.pop(shelf)
 *
 * Python notices only a change of the dict's size, so it lets this loop run. But which keys the loop meets depends
 * on the holes that earlier deletions have left in the dict's memory. A restart closes those holes, so replicas
 * would differ. The rule holds for all dicts, since a copy inherits the holes of its original, and the __dict__ of a
 * new object gets its layout from earlier instances.
 *
 * This file replaces the `next` slot of Python's dict iterators. An iterator in a handler is listed from its
 * first step until it ends or is freed. When a dict gains a key, its listed iterators are *spoiled*: their next step
 * raises the RuntimeError that Python raises when it does notice.
 *
 * `struct dict_iterator` (type_object.h) is CPython's iterator. Its `size` is the size that it expects its dict to
 * have, `remaining` counts the keys that it has yet to give, and `position` is where it stands in the dict's memory.
 * A handler is running if there is an `active_log`, whose `follows_builtins` is unset only under older rules.
 */
#include "graph.h"
#include "type_object.h"

/* SPOILED replaces the size that an iterator expects its dict to have; Python itself uses -1 for a failed iterator.
 * KINDS_COUNT is the number of iterator classes: for keys, values and items, each forward and reversed. */
enum { SPOILED = -2, FORWARD_KINDS_COUNT = 3, KINDS_COUNT = 6 };

/* The iterators that are in a handler's loop, oldest first. They are borrowed. */
static struct {
    struct dict_iterator **all;
    size_t count, capacity;
} running;

/* CPython's own `next` for each class of iterators, and its function that frees one. */
static iternextfunc plain_next[KINDS_COUNT];
static destructor plain_end;
static int watcher; /* the id of the dict watcher, which calls `on_dict_event` */

static int list_iterator(struct dict_iterator *iterator)
{
    if (running.count == running.capacity) {
        size_t capacity = running.capacity ? 2 * running.capacity : 16;
        struct dict_iterator **all = realloc(running.all, capacity * sizeof *all);
        if (!all)
            return PyErr_NoMemory() != NULL; /* always 0 */
        running.all = all;
        running.capacity = capacity;
    }
    running.all[running.count] = iterator;
    running.count++;
    return PyDict_Watch(watcher, iterator->dict) == 0;
}

static void unlist_iterator(const PyObject *object)
{
    /* Search from the newest, since the innermost loop usually ends first. */
    for (size_t at = running.count; at-- > 0;) {
        if ((PyObject *)running.all[at] == object) {
            memmove(running.all + at, running.all + at + 1, (running.count - at - 1) * sizeof *running.all);
            running.count--;
            return;
        }
    }
}

static void end_iterator(PyObject *object)
{
    const struct dict_iterator *iterator = (struct dict_iterator *)object;
    if (iterator->dict && iterator->remaining != iterator->size) /* it has begun, and has not ended */
        unlist_iterator(object);
    plain_end(object);
}

/* Handle an iterator that is spoiled, or that takes its first step. Raise for a spoiled one, and list a new one if a
 * handler is running. Returns 0 with an exception. */
__attribute__((noinline)) static int begin_or_refuse(struct dict_iterator *iterator, int is_forward)
{
    PyObject *dict = iterator->dict;
    if (dict && iterator->size == SPOILED) {
        int has_same_size = PyDict_GET_SIZE(dict) == iterator->position; /* `spoil` has put the former size there */
        PyErr_SetString(PyExc_RuntimeError, has_same_size ? "dictionary keys changed during iteration" : "dictionary changed size during iteration");
        return 0;
    }
    /* An iterator with nothing left may take its first step again, and must not be listed twice. */
    int has_keys = dict && PyDict_Check(dict) && iterator->size > 0 && iterator->size == PyDict_GET_SIZE(dict);
    if (!has_keys || !active_log || !active_log->follows_builtins)
        return 1;
    /* The dict may have changed since the iterator was made. The loop begins with the keys that it has now. */
    iterator->position = is_forward ? first_position(dict) : last_position(dict);
    return list_iterator(iterator);
}

/* Take one step of any dict iterator in the process. `kind` is the position of its original slot in `plain_next`. */
static inline PyObject *next_of(PyObject *object, size_t kind)
{
    struct dict_iterator *iterator = (struct dict_iterator *)object;
    /* All keys remain only before the first step. */
    int is_first_step = iterator->remaining == iterator->size;
    if ((is_first_step || iterator->size == SPOILED) && !begin_or_refuse(iterator, kind < FORWARD_KINDS_COUNT))
        return NULL;
    PyObject *new_item = plain_next[kind](object);
    /* Unlist an iterator as soon as it ends, and not only when it is freed. An iterator's `__reduce__` runs through a
     * copy of it on the C stack. That copy is never freed, and would stay in the list as a dangling pointer. */
    if (!new_item && iterator->size)
        unlist_iterator(object);
    return new_item;
}

/* A slot takes only the iterator, so each class gets its own function, `next_0` to `next_5`. */
#define DEFINE(kind) \
    static PyObject *next_##kind(PyObject *object) { return next_of(object, kind); }
DEFINE(0) DEFINE(1) DEFINE(2) DEFINE(3) DEFINE(4) DEFINE(5)

/* Let a loop go on after a rollback to a savepoint has removed the new key (dict_iterators.c). The change has
 * the iterator's former (size, position) in `old`, and the address of the log in `at`. */
static int undo_spoiling(struct change *change)
{
    struct dict_iterator *iterator = (struct dict_iterator *)change->owner;
    ((struct undo_log *)change->at)->uncounted--;
    iterator->size = PyLong_AsSsize_t(PyTuple_GET_ITEM(change->old, 0));
    iterator->position = PyLong_AsSsize_t(PyTuple_GET_ITEM(change->old, 1));
    return 1;
}

static int log_spoiling(struct undo_log *log, struct dict_iterator *iterator)
{
    static const struct change_kind spoiled = {.undo = undo_spoiling};
    PyObject *new_old = Py_BuildValue("nn", iterator->size, iterator->position);
    log->is_unlimited++; /* a watcher cannot refuse a write */
    struct change *change = new_old ? log_uncounted(log, &spoiled, (PyObject *)iterator) : NULL;
    log->is_unlimited--;
    if (change)
        change->old = new_old;
    return change != NULL;
}

/* Spoil one iterator. It has no more use for its position, so that member keeps the dict's former size, which
 * decides the text of the error. */
static void spoil(struct undo_log *log, struct dict_iterator *iterator)
{
    /* A rollback takes the new key out again only if the dict is in the state. So only then is the spoiling logged,
     * to be undone too. The loops over any other dict stay spoiled. */
    int is_stored = is_tracked(iterator->dict) || owner_number(iterator->dict);
    if (is_stored && !log_spoiling(log, iterator))
        Py_FatalError("no memory to fail a loop over a dict");
    iterator->position = iterator->size;
    iterator->size = SPOILED;
}

/* A dict stays watched after its loops have ended, until it next gains a key. */
static int on_dict_event(PyDict_WatchEvent event, PyObject *dict, PyObject *Py_UNUSED(key), PyObject *Py_UNUSED(value))
{
    if (event != PyDict_EVENT_ADDED && event != PyDict_EVENT_CLONED)
        return 0;
    struct undo_log *log = active_log;
    int has_loops = 0;
    for (size_t at = 0; at < running.count; at++) {
        struct dict_iterator *iterator = running.all[at];
        if (iterator->dict != dict)
            continue;
        has_loops = 1;
        if (log && log->follows_builtins && iterator->size >= 0)
            spoil(log, iterator);
    }
    return has_loops ? 0 : PyDict_Unwatch(watcher, dict);
}

int watch_dict_loops(void)
{
    PyTypeObject *classes[KINDS_COUNT] = {&PyDictIterKey_Type,    &PyDictIterValue_Type,    &PyDictIterItem_Type,
                                          &PyDictRevIterKey_Type, &PyDictRevIterValue_Type, &PyDictRevIterItem_Type};
    iternextfunc replacements[KINDS_COUNT] = {next_0, next_1, next_2, next_3, next_4, next_5};
    if (plain_end)
        return 1;
    watcher = PyDict_AddWatcher(on_dict_event);
    if (watcher < 0)
        return 0;
    plain_end = PyDictIterKey_Type.tp_dealloc; /* all six have the same */
    for (size_t kind = 0; kind < KINDS_COUNT; kind++) {
        plain_next[kind] = classes[kind]->tp_iternext;
        classes[kind]->tp_iternext = replacements[kind];
        classes[kind]->tp_dealloc = end_iterator;
        if (!redirect_special_method(classes[kind], "__next__", (void *)replacements[kind]))
            return 0;
    }
    return 1;
}
