/* Saves what the writes to an app's modules replace, and puts it back; see module_watch.h.
 *
 * This is the undo log of a *section*, which is one run of the app's code, such as a transaction. A write to a dict or
 * to a slot saves the one value that it replaces. A list, a set or a deque is copied whole before its first write in a
 * section, and later writes to it save nothing.
 *
 * An undo restores everything that a program can see, including the order of a dict or a set. Otherwise a replica
 * that has served a query would differ from the others. A key that is deleted and put back would move to the end of
 * its dict, so the first deletion also saves the order of all keys.
 *
 * The *subject* of a write is the object that it changes. A write is *listed* if it may happen without failing the
 * section, as App(scratch=...) allows. A result that a cached function stores is logged too, as SAVED_RESULT, but
 * usually outlasts the section (`save_result`). A *fleeting* result never does (caches.c).
 */
#include "module_watch.h"

#include "tracked.h"

/* Sets */

/* Return a copy of a set that has each member in the same bucket, and so the same order and the same next `pop`. */
static PyObject *clone_set(PySetObject *set)
{
    PySetObject *new_clone = (PySetObject *)PySet_New(NULL);
    if (!new_clone)
        return NULL;
    size_t bytes = ((size_t)set->mask + 1) * sizeof(setentry);
    setentry *table = set->table == set->smalltable ? new_clone->smalltable : PyMem_Malloc(bytes);
    if (!table) {
        Py_DECREF(new_clone);
        return PyErr_NoMemory();
    }
    memcpy(table, set->table, bytes);
    for (Py_ssize_t at = 0; at <= set->mask; at++)
        if (table[at].key && table[at].hash != -1) /* that hash marks a removed member */
            Py_INCREF(table[at].key);
    new_clone->table = table;
    new_clone->mask = set->mask;
    new_clone->fill = set->fill;
    new_clone->used = set->used;
    new_clone->finger = set->finger;
    return (PyObject *)new_clone;
}

/* Give a set the hash table of another. A small table lies inside of its set, so it is copied. */
static void move_table(PySetObject *to, const PySetObject *from, int is_small)
{
    memcpy(to->smalltable, from->smalltable, sizeof to->smalltable);
    to->table = is_small ? to->smalltable : from->table;
    to->mask = from->mask;
    to->fill = from->fill;
    to->used = from->used;
    to->finger = from->finger;
}

/* Exchange the contents of two sets, without hashing any member. */
static void swap_tables(PySetObject *set, PySetObject *other)
{
    PySetObject former = *set;
    int was_small = set->table == set->smalltable;
    move_table(set, other, other->table == other->smalltable);
    move_table(other, &former, was_small);
}

/* Saving */

void release_write(struct module_write *write)
{
    Py_CLEAR(write->old);
    Py_CLEAR(write->key);
    Py_CLEAR(write->code);
    Py_CLEAR(write->subject);
}

/* Add a write to the watch's log. This steals the reference `write.old`, and takes its own to the other objects. */
static int append_write(struct module_watch *watch, struct module_write write)
{
    if (watch->count == watch->capacity) {
        size_t capacity = watch->capacity ? 2 * watch->capacity : 16;
        struct module_write *writes = realloc(watch->writes, capacity * sizeof *writes);
        if (!writes) {
            Py_XDECREF(write.old);
            PyErr_NoMemory();
            return 0;
        }
        watch->writes = writes;
        watch->capacity = capacity;
    }
    Py_INCREF(write.subject);
    Py_XINCREF(write.key);
    Py_XINCREF(write.code);
    watch->writes[watch->count++] = write;
    watch->has_chores = 1;
    watch->has_unlisted |= !write.is_listed;
    watch->has_passed &= write.is_listed;
    return 1;
}

/* Log something that is saved only once in a section, and set `flag` in the subject's entry to say so. `write.old`
 * is NULL if making the copy has failed. */
static int append_once(struct module_watch *watch, struct module_write write, size_t flag)
{
    if (!write.old || !append_write(watch, write))
        return 0;
    watched_entry(watch, write.subject)->number |= flag;
    return 1;
}

int save_entry(struct module_watch *watch, struct module_write write, PyObject *key, int is_new)
{
    write.kind = SAVED_ENTRY;
    write.key = key;
    if (!is_new && PyDict_GetItemRef(write.subject, key, &write.old) < 0)
        PyErr_Clear(); /* the write itself fails for that key's `__hash__` or `__eq__` */
    if (!is_new && !write.old) /* there is no value to save */
        return 1;
    return append_write(watch, write);
}

int save_attribute(struct module_watch *watch, struct module_write write, PyObject *name)
{
    write.kind = SAVED_ENTRY;
    write.key = name;
    write.old = PyObject_GetAttr(write.subject, name);
    return write.old && append_write(watch, write);
}

int save_order(struct module_watch *watch, struct module_write write)
{
    if (watched_entry(watch, write.subject)->number & HAS_SAVED_ORDER)
        return 1;
    write.kind = SAVED_ORDER;
    write.old = PyDict_Keys(write.subject);
    return append_once(watch, write, HAS_SAVED_ORDER);
}

int save_slot(struct module_watch *watch, struct module_write write, size_t offset)
{
    write.kind = SAVED_SLOT;
    write.offset = offset;
    write.old = Py_XNewRef(*(PyObject **)((char *)write.subject + offset));
    return append_write(watch, write);
}

int save_content(struct module_watch *watch, struct module_write write)
{
    PyObject *subject = write.subject;
    write.kind = SAVED_CONTENT;
    if (PyDict_Check(subject)) /* only an empty dict is saved whole */
        write.old = PyTuple_New(0);
    else if (PySet_Check(subject))
        write.old = clone_set((PySetObject *)subject);
    else if (PyList_Check(subject))
        write.old = PyList_GetSlice(subject, 0, PY_SSIZE_T_MAX);
    else
        write.old = PySequence_List(subject);
    return append_once(watch, write, HAS_SAVED_CONTENT);
}

/* A cached function may have made the change that fails this section. If its result stayed, the next handler would skip
 * the function and pass on this replica, but fail on every other. So a result lasts only if the section passes its
 * check or changes nothing. */
int save_result(struct module_watch *watch, PyObject *dict, PyObject *key, int is_fleeting)
{
    int may_follow_change = is_fleeting || watch->has_unlisted || (watch->is_open && watch->compared_count);
    struct module_write write = {.kind = SAVED_RESULT, .is_listed = 1, .is_fleeting = is_fleeting, .subject = dict, .key = key};
    return !may_follow_change || append_write(watch, write);
}

/* Undoing */

/* Release the result of a call, and return whether the call has succeeded. */
static int has_returned(PyObject *new_result)
{
    Py_XDECREF(new_result);
    return new_result != NULL;
}

/* Undo the insertion of a key. The key may be an object of the state whose hash has changed since, so that a lookup
 * would miss it. But it is usually the newest key, which `popitem` removes without a hash. */
static int remove_added_key(PyObject *dict, PyObject *key)
{
    /* `kind_of` is not 0 for a plain value such as a str, whose hash cannot have changed. */
    if (!kind_of(key) && PyDict_GET_SIZE(dict)) {
        PyObject *new_item = PyObject_CallMethod((PyObject *)&PyDict_Type, "popitem", "(O)", dict);
        if (!new_item)
            return 0;
        int is_removed = PyTuple_GET_ITEM(new_item, 0) == key;
        /* If the newest key was another one, put that back. */
        int done = is_removed || PyDict_SetItem(dict, PyTuple_GET_ITEM(new_item, 0), PyTuple_GET_ITEM(new_item, 1)) == 0;
        Py_DECREF(new_item);
        if (is_removed || !done)
            return done;
    }
    return PyDict_Pop(dict, key, NULL) >= 0;
}

/* Put a dict's keys into the order of a list, by moving each to the end in turn. */
static int restore_order(PyObject *dict, PyObject *keys)
{
    for (Py_ssize_t at = 0; at < Py_SIZE(keys); at++) {
        PyObject *key = PyList_GET_ITEM(keys, at), *new_value;
        int found = PyDict_Pop(dict, key, &new_value);
        int done = found == 0 || (found > 0 && PyDict_SetItem(dict, key, new_value) == 0);
        Py_XDECREF(new_value);
        if (!done)
            return 0;
    }
    return 1;
}

/* Give a container the content that `save_content` has saved. */
static int restore_content(PyObject *subject, PyObject *old)
{
    if (PyDict_Check(subject))
        PyDict_Clear(subject);
    else if (PySet_Check(subject))
        swap_tables((PySetObject *)subject, (PySetObject *)old);
    else if (PyList_Check(subject))
        return PyList_SetSlice(subject, 0, PY_SSIZE_T_MAX, old) == 0;
    else
        return has_returned(PyObject_CallMethod((PyObject *)deque_type, "clear", "(O)", subject)) &&
               has_returned(PyObject_CallMethod((PyObject *)deque_type, "extend", "OO", subject, old));
    return 1;
}

/* Put back what one write has replaced. */
static int undo_write(const struct module_watch *watch, struct module_write *write)
{
    PyObject *subject = write->subject;
    const struct mapped *class = find_object(&watch->classes, subject, 0, NULL);
    if (class) /* Python caches what it has looked up in a class */
        PyType_Modified((PyTypeObject *)class->value);
    switch (write->kind) {
    case SAVED_ENTRY:
        if (PyFunction_Check(subject))
            return PyObject_SetAttr(subject, write->key, write->old) == 0;
        return write->old ? PyDict_SetItem(subject, write->key, write->old) == 0 : remove_added_key(subject, write->key);
    case SAVED_RESULT:
        /* The section has failed if it has made an unlisted write, and has not passed its check since. */
        if (write->is_fleeting || (watch->has_unlisted && !watch->has_passed))
            return forget_result(subject, write->key);
        return 1;
    case SAVED_ORDER:
        return restore_order(subject, write->old);
    case SAVED_SLOT:
        Py_XSETREF(*(PyObject **)((char *)subject + write->offset), Py_XNewRef(write->old));
        return 1;
    default:
        return restore_content(subject, write->old);
    }
}

static void clear_saved_flags(struct module_watch *watch, PyObject *subject)
{
    struct mapped *entry = watched_entry(watch, subject);
    if (entry) /* `sys.modules` holds results too, and is not watched */
        entry->number &= ~(size_t)(HAS_SAVED_CONTENT | HAS_SAVED_ORDER);
}

/* Undo a write, and let the next write to its subject be saved again. */
static int undo_quietly(struct module_watch *watch, struct module_write *write)
{
    clear_saved_flags(watch, write->subject);
    /* A key whose `__hash__` or `__eq__` raises must not stop the replica. */
    return undo_write(watch, write) || ignore_wrong_value();
}

int undo_writes(struct module_watch *watch)
{
    int done = 1;
    watch->is_busy++;
    while (done && watch->count) {
        struct module_write write = watch->writes[--watch->count];
        done = undo_quietly(watch, &write);
        release_write(&write);
    }
    watch->is_busy--;
    watch->has_unlisted = watch->has_fleeting = 0;
    return done;
}

void begin_saving_anew(struct module_watch *watch)
{
    for (size_t at = 0; at < watch->count; at++)
        clear_saved_flags(watch, watch->writes[at].subject);
}

int undo_listed_writes(struct module_watch *watch, size_t kept)
{
    int done = 1;
    watch->is_busy++;
    for (size_t at = watch->count; done && at > kept; at--) {
        struct module_write *write = &watch->writes[at - 1];
        if (!write->is_listed || (write->kind == SAVED_RESULT && !write->is_fleeting))
            continue;
        done = undo_quietly(watch, write);
        if (write->kind != SAVED_ORDER) /* a later deletion that is not listed relies on the saved order too */
            release_write(write);
    }
    /* Close the gaps in the log: a released write has no subject. */
    size_t count = kept;
    for (size_t at = kept; at < watch->count; at++)
        if (watch->writes[at].subject)
            watch->writes[count++] = watch->writes[at];
    watch->count = count;
    watch->is_busy--;
    return done;
}
