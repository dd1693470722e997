/* Fails a loop over a stored dict once that dict has gained a key:
 *
 *     for shelf in self.stock:
 *         self.stock[shelf + 10] = self.stock.pop(shelf)
 *
 * Python notices only a change of size. Which keys this loop meets depends on the holes that earlier deletions have left, and
 * a restart closes those. So the iterators over stored dicts are listed from their first step until they end or are freed, and
 * a new key *spoils* those of its dict.
 */
#include "graph.h"
#include "type_object.h"

/* In place of the size that an iterator expects. Python itself uses -1. */
enum { SPOILED = -2, KINDS_COUNT = 6 };

/* Borrowed, oldest first. */
static struct {
    struct dict_iterator **all;
    size_t count, capacity;
} running;

static iternextfunc plain_next[KINDS_COUNT];
static destructor plain_end;

static int list_iterator(struct dict_iterator *iterator)
{
    if (running.count == running.capacity) {
        size_t capacity = running.capacity ? 2 * running.capacity : 16;
        struct dict_iterator **all = realloc(running.all, capacity * sizeof *all);
        if (!all)
            return PyErr_NoMemory() != NULL;
        running.all = all;
        running.capacity = capacity;
    }
    running.all[running.count] = iterator;
    running.count++;
    return 1;
}

static void unlist_iterator(const PyObject *object)
{
    size_t kept = running.count;
    while (kept && (PyObject *)running.all[kept - 1] != object)
        kept--;
    if (kept) {
        memmove(running.all + kept - 1, running.all + kept, (running.count - kept) * sizeof *running.all);
        running.count--;
    }
}

static void end_iterator(PyObject *object)
{
    unlist_iterator(object);
    plain_end(object);
}

__attribute__((noinline)) static int begin_or_refuse(struct dict_iterator *iterator)
{
    PyObject *dict = iterator->dict;
    if (dict && iterator->size == SPOILED) {
        int has_same_size = PyDict_GET_SIZE(dict) == iterator->position;
        PyErr_SetString(PyExc_RuntimeError, has_same_size ? "dictionary keys changed during iteration" : "dictionary changed size during iteration");
        return 0;
    }
    /* An iterator with nothing left may take its first step again, and must not be listed twice. */
    int is_stored = dict && iterator->size > 0 && iterator->size == PyDict_GET_SIZE(dict) && (is_tracked(dict) || owner_number(dict));
    return !is_stored || !active_log || !active_log->follows_builtins || list_iterator(iterator);
}

static inline PyObject *next_of(PyObject *object, iternextfunc next)
{
    struct dict_iterator *iterator = (struct dict_iterator *)object;
    int is_special = iterator->remaining == iterator->size || iterator->size == SPOILED;
    if (is_special && !begin_or_refuse(iterator))
        return NULL;
    PyObject *new_item = next(object);
    if (!new_item) /* `__reduce__` drains a copy on the C stack, which is never freed */
        unlist_iterator(object);
    return new_item;
}

#define DEFINE(kind) \
    static PyObject *next_##kind(PyObject *object) { return next_of(object, plain_next[kind]); }
DEFINE(0) DEFINE(1) DEFINE(2) DEFINE(3) DEFINE(4) DEFINE(5)

/* After a rollback to a savepoint, the loop goes on (dict_iterators.c). */
static int undo_spoiling(struct change *change)
{
    struct dict_iterator *iterator = (struct dict_iterator *)change->owner;
    ((struct undo_log *)change->at)->uncounted--;
    iterator->size = PyLong_AsSsize_t(PyTuple_GET_ITEM(change->old, 0));
    iterator->position = PyLong_AsSsize_t(PyTuple_GET_ITEM(change->old, 1));
    return 1;
}

/* A spoiled iterator has no use for its position, so that holds the size. */
static int spoil(struct undo_log *log, struct dict_iterator *iterator)
{
    static const struct change_kind spoiled = {.undo = undo_spoiling};
    PyObject *new_old = Py_BuildValue("nn", iterator->size, iterator->position);
    struct change *change = new_old ? log_uncounted(log, &spoiled, (PyObject *)iterator) : NULL;
    if (!change) {
        Py_XDECREF(new_old);
        return 0;
    }
    change->old = new_old;
    iterator->position = iterator->size;
    iterator->size = SPOILED;
    return 1;
}

int spoil_loops_over(struct undo_log *log, PyObject *dict)
{
    for (size_t at = 0; at < running.count; at++)
        if (running.all[at]->dict == dict && running.all[at]->size >= 0 && !spoil(log, running.all[at]))
            return 0;
    return 1;
}

void watch_dict_loops(void)
{
    PyTypeObject *classes[KINDS_COUNT] = {&PyDictIterKey_Type,    &PyDictIterValue_Type,    &PyDictIterItem_Type,
                                          &PyDictRevIterKey_Type, &PyDictRevIterValue_Type, &PyDictRevIterItem_Type};
    iternextfunc replacements[KINDS_COUNT] = {next_0, next_1, next_2, next_3, next_4, next_5};
    if (plain_end)
        return;
    plain_end = PyDictIterKey_Type.tp_dealloc; /* all six have the same */
    for (size_t kind = 0; kind < KINDS_COUNT; kind++) {
        plain_next[kind] = classes[kind]->tp_iternext;
        classes[kind]->tp_iternext = replacements[kind];
        classes[kind]->tp_dealloc = end_iterator;
    }
}
