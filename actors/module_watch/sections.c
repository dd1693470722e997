/* Opens, checks and closes the sections that have something to do; see module_watch.h.
 *
 * A *section* is one run of the app's code, such as a transaction. Most write nothing to the app's modules, and the
 * inline functions of module_watch.h handle those. This file has the rest:
 *
 * - Opening undoes any writes that the machine made outside of a section, and makes NumPy's arrays read-only.
 * - Checking passes the writes that App(scratch=...) does not list to Python, which fails the section if they
 *   have left a change.
 * - Closing undoes all writes (writes.c).
 *
 * Some objects can have no barrier that reports their writes, such as a bytearray or the cell of a closure. These are
 * *compared*: the watch keeps a copy of their memory, and restores an object whose memory differs after a section.
 *
 * An object is *listed* if App(scratch=...) allows writes to it. Those are undone too, but fail nothing. An
 * `unchecked` block of the app *pauses* the watch, so that the block's writes stay. The results that cached functions
 * hold are watched as well, in the separate map `cached`, since a cache may drop them at any time.
 *
 * Invariant: each section begins with the modules as their import left them, apart from cached results, and from what a
 * test or an `unchecked` block has changed.
 *
 * The *watch* holds all objects of one build's modules. Each object has an *entry* in it, whose `number` combines flags
 * such as IS_LISTED with the object's *origin*, the module member by which an error names it. A watch `has_chores` if
 * the next step has to come to this file.
 *
 * The parts of the file are: compared objects; NumPy's arrays; the three steps (`open_slowly`, `check_slowly` and
 * `close_slowly`); imports within a section; and `WatchedObjects`, the base class of `ModuleWatch` in watch.py.
 * `add_module_watch`, at the end, describes each method of that class.
 */
#include "module_watch.h"

#include "transaction.h"

/* The watch still refers to the results that caches have dropped. It rebuilds `cached` without them once that map has
 * grown to twice its size after the last rebuild, plus this many entries. */
enum { CACHED_SLACK = 256 };

struct module_watch *current_watch;
PyTypeObject *module_watch_type;

PyObject *ask_watch(struct module_watch *watch, const char *method, PyObject *new_arguments)
{
    PyObject *new_method = new_arguments ? PyObject_GetAttrString((PyObject *)watch, method) : NULL;
    if (!new_method) {
        Py_XDECREF(new_arguments);
        return NULL;
    }
    struct undo_log *log = active_log;
    active_log = NULL;
    watch->is_busy++;
    PyObject *new_result = call_unintercepted(new_method, new_arguments, NULL);
    watch->is_busy--;
    active_log = log;
    Py_DECREF(new_method);
    return new_result;
}

/* Call a method as `ask_watch` does, and drop its result. Returns 0 with an exception. */
static int tell_watch(struct module_watch *watch, const char *method, PyObject *new_arguments)
{
    PyObject *new_none = ask_watch(watch, method, new_arguments);
    Py_XDECREF(new_none);
    return new_none != NULL;
}

/* Compared objects */

/* Return the memory that shows a compared object's changes, and store its size in `bytes`. It stays valid until Python
 * code runs. */
static const void *memory_of(const struct compared *compared, size_t *bytes)
{
    PyObject *object = compared->object;
    Py_buffer buffer;
    *bytes = compared->size;
    if (compared->size)
        return object + 1; /* the memory behind the object's header */
    if (PyList_Check(object)) {
        *bytes = (size_t)Py_SIZE(object) * sizeof(PyObject *);
        return ((PyListObject *)object)->ob_item;
    }
    if (PySet_Check(object)) {
        *bytes = ((size_t)((PySetObject *)object)->mask + 1) * sizeof(setentry);
        return ((PySetObject *)object)->table;
    }
    if (PyObject_GetBuffer(object, &buffer, PyBUF_SIMPLE) < 0) {
        PyErr_Clear();
        return NULL;
    }
    const void *memory = buffer.buf;
    *bytes = (size_t)buffer.len;
    PyBuffer_Release(&buffer);
    return memory;
}

static int differs_from_copy(const struct compared *compared)
{
    size_t bytes;
    const void *memory = memory_of(compared, &bytes);
    return bytes != (size_t)Py_SIZE(compared->bytes) || (bytes && memcmp(memory, PyBytes_AS_STRING(compared->bytes), bytes));
}

/* Make the object's present content the one that handlers must leave it with. */
static int accept_content(struct module_watch *watch, struct compared *compared)
{
    PyObject *new_content = ask_watch(watch, "content_of", PyTuple_Pack(1, compared->object));
    if (!new_content)
        return 0;
    size_t bytes;
    const void *memory = memory_of(compared, &bytes);
    PyObject *new_bytes = PyBytes_FromStringAndSize(memory, (Py_ssize_t)bytes);
    if (!new_bytes) {
        Py_DECREF(new_content);
        return 0;
    }
    Py_XSETREF(compared->bytes, new_bytes);
    Py_XSETREF(compared->content, new_content);
    return 1;
}

/* Accept what a test or an `unchecked` block has changed in the compared objects. An object that the handler had
 * already changed before that block is not accepted. */
static int accept_changes(struct module_watch *watch)
{
    for (size_t at = 0; at < watch->compared_count; at++) {
        if (watch->compared[at].was_changed || !differs_from_copy(&watch->compared[at]))
            continue;
        if (!accept_content(watch, &watch->compared[at]))
            return 0;
    }
    return 1;
}

/* Restore those of these compared objects that differ from their copies. */
static int restore_compared(struct module_watch *watch, struct compared *all, size_t count)
{
    for (size_t at = 0; at < count; at++) {
        struct compared *compared = &all[at];
        compared->was_changed = 0;
        if (!differs_from_copy(compared))
            continue;
        /* `content_of` gives True for an object whose memory holds only numbers, and so can simply be copied back. */
        if (compared->content == Py_True) {
            memcpy(compared->object + 1, PyBytes_AS_STRING(compared->bytes), compared->size);
            continue;
        }
        if (!tell_watch(watch, "put_back", PyTuple_Pack(2, compared->object, compared->content)))
            return 0;
        if (!accept_content(watch, compared)) /* the same content may lie differently in memory now */
            return 0;
    }
    return 1;
}

static int is_listed(const struct module_watch *watch, const struct compared *compared)
{
    const struct mapped *entry = watched_entry(watch, compared->object);
    return entry && entry->number & IS_LISTED;
}

int has_changed_compared(const struct module_watch *watch, int among_listed)
{
    for (size_t at = 0; at < watch->compared_count; at++)
        if (differs_from_copy(&watch->compared[at]) && is_listed(watch, &watch->compared[at]) == among_listed)
            return 1;
    return 0;
}

static void release_compared(struct compared *compared)
{
    Py_CLEAR(compared->bytes);
    Py_CLEAR(compared->content);
    Py_CLEAR(compared->object);
}

/* NumPy's arrays */

/* The beginning of `PyArrayObject`, which is the same in NumPy 1 and 2. */
struct array {
    PyObject_HEAD
    char *data;
    int dimensions_count;
    void *dimensions, *strides, *base, *type;
    int flags;
};

static void allow_array_writes(const struct module_watch *watch, int allows)
{
    enum { IS_WRITEABLE = 0x400 };
    for (Py_ssize_t at = 0; watch->arrays && at < Py_SIZE(watch->arrays); at++) {
        struct array *array = (struct array *)PyList_GET_ITEM(watch->arrays, at);
        array->flags = allows ? array->flags | IS_WRITEABLE : array->flags & ~IS_WRITEABLE;
    }
}

/* The steps */

/* Forget all cached results, and watch again those that their caches still have. */
static int renew_cached(struct module_watch *watch)
{
    size_t kept = 0;
    watch->is_busy++;
    for (size_t at = 0; at < watch->compared_count; at++) {
        struct compared compared = watch->compared[at];
        watch->compared[at] = (struct compared){0};
        if (compared.is_cached)
            release_compared(&compared);
        else
            watch->compared[kept++] = compared;
    }
    watch->compared_count = kept;
    struct object_map former = watch->cached;
    watch->cached = (struct object_map){0};
    free_objects(&former);
    watch->is_busy--;
    int done = tell_watch(watch, "renew_cached", PyTuple_New(0)) && renew_properties(watch);
    watch->cached_max = 2 * watch->cached.count + CACHED_SLACK;
    return done;
}

/* Make this the current watch. The machine may have run the app's code outside of any section, as when it restored a
 * snapshot. Those writes are undone here. */
static int make_current(struct module_watch *watch)
{
    struct module_watch *former = current_watch;
    current_watch = watch;
    watch->thread = &active_log; /* the address of this thread-local variable identifies the thread */
    if (former && former != watch && !former->is_open && !undo_writes(former))
        return 0;
    return watch->is_open || undo_writes(watch);
}

static void update_chores(struct module_watch *watch)
{
    watch->has_chores = watch->count || watch->compared_count || Py_SIZE(watch->arrays) || watch->cached.count > watch->cached_max;
}

int open_slowly(struct module_watch *watch)
{
    if (!make_current(watch) || !accept_changes(watch))
        return 0;
    if (watch->cached.count > watch->cached_max && !renew_cached(watch))
        return 0;
    update_chores(watch);
    allow_array_writes(watch, 0);
    watch->is_open = 1;
    return 1;
}

/* Mark the objects that a write has put into a listed dict as constants, so that no actor stores them as its own. Such a
 * dict is usually a memo, which promises the same object for the same key. But the write is undone when the section
 * ends, so the memo will hand out another object in the next section. */
static int mark_memoized(struct module_watch *watch, struct module_write write)
{
    PyObject *value;
    if (!write.is_listed || !PyDict_Check(write.subject))
        return 1;
    if (write.kind == SAVED_ENTRY) {
        value = PyDict_GetItem(write.subject, write.key);
        return !value || mark_if_unique(watch, value);
    }
    if (write.kind == SAVED_CONTENT) { /* the dict was empty, so all its values are new */
        for (Py_ssize_t at = 0; PyDict_Next(write.subject, &at, NULL, &value);)
            if (!mark_if_unique(watch, value))
                return 0;
    }
    return 1;
}

/* Return a write as a tuple with the fields of `Write` in changes.py. */
static PyObject *describe_write(const struct module_write *write)
{
    PyObject *new_key = write->kind == SAVED_SLOT ? PyLong_FromSize_t(write->offset) : Py_NewRef(write->key ? write->key : Py_None);
    /* A value is wrapped in a tuple of one, so that an empty tuple can say that there is no value. */
    PyObject *new_wrapped_old = write->old ? PyTuple_Pack(1, write->old) : PyTuple_New(0);
    PyObject *slot_value = write->kind == SAVED_SLOT ? *(PyObject **)((char *)write->subject + write->offset) : NULL;
    PyObject *new_wrapped_slot_value = slot_value ? PyTuple_Pack(1, slot_value) : PyTuple_New(0);
    return Py_BuildValue("iONNNOii", write->kind, write->subject, new_key, new_wrapped_old, new_wrapped_slot_value, write->code ? write->code : Py_None, write->line,
                         write->is_of_import);
}

int check_slowly(struct module_watch *watch)
{
    for (size_t at = 0; watch->marks_constants && at < watch->count; at++)
        if (!mark_memoized(watch, watch->writes[at]))
            return 0;
    size_t first_changed = 0;
    while (first_changed < watch->compared_count && !differs_from_copy(&watch->compared[first_changed]))
        first_changed++;
    if (!watch->has_unlisted && first_changed == watch->compared_count)
        return 1;
    /* A handler may have taken its write back, which is allowed. `judge` in watch.py raises if a change is left. */
    PyObject *new_writes = PyList_New(0), *new_compared = PyList_New(0);
    for (size_t at = 0; new_writes && at < watch->count; at++)
        if (!watch->writes[at].is_listed)
            append_or_clear(&new_writes, describe_write(&watch->writes[at]));
    for (size_t at = first_changed; new_compared && at < watch->compared_count; at++)
        if (differs_from_copy(&watch->compared[at]))
            append_or_clear(&new_compared, PyTuple_Pack(2, watch->compared[at].object, watch->compared[at].content));
    watch->has_passed = tell_watch(watch, "judge", Py_BuildValue("NN", new_writes, new_compared));
    return watch->has_passed;
}

/* Handle a failure to restore the modules. Without memory, the replica cannot go on. */
static void end_restoring(struct module_watch *watch, int done)
{
    if (!done && PyErr_ExceptionMatches(PyExc_MemoryError))
        Py_FatalError("no memory to restore the app's modules");
    if (!done) /* an interrupt, which is possible only in a test */
        PyErr_WriteUnraisable((PyObject *)watch);
}

void close_slowly(struct module_watch *watch)
{
    if (!watch->is_open)
        return;
    PyObject *new_raised = PyErr_GetRaisedException();
    /* A change to a compared object that is not listed counts like an unlisted write. The undo then forgets the results
     * that a failed section has cached, since their functions may have made that change (`save_result` in writes.c). */
    if (watch->count && has_changed_compared(watch, 0))
        watch->has_unlisted = 1;
    allow_array_writes(watch, 1);
    end_restoring(watch, undo_writes(watch) && restore_compared(watch, watch->compared, watch->compared_count));
    watch->has_passed = 0;
    update_chores(watch);
    PyErr_SetRaisedException(new_raised);
}

/* Imports */

/* Copy the present content of the listed objects without a barrier. `copies` has room for all compared objects. */
static int copy_listed_compared(struct module_watch *watch, struct compared *copies, size_t *count)
{
    for (size_t at = 0; at < watch->compared_count; at++) {
        const struct compared *compared = &watch->compared[at];
        if (!is_listed(watch, compared))
            continue;
        struct compared *copy = &copies[(*count)++];
        *copy = (struct compared){.object = Py_NewRef(compared->object), .size = compared->size};
        if (!accept_content(watch, copy))
            return 0;
    }
    return 1;
}

/* Import a module within a section, and then undo what the import has written to listed objects. Later handlers will
 * not see those writes, since the import runs only once in a process. So the handler that happens to run the import
 * must not see them either. Importing the module anew for each handler would not work, since its classes would then
 * differ from those in the state. `copies` has the listed objects without a barrier, as they were before the import. */
static PyObject *import_and_undo(struct module_watch *watch, PyObject *load, PyObject *spec, struct compared *copies, size_t copies_count)
{
    size_t earlier_count = watch->count;
    begin_saving_anew(watch);
    PyObject *new_module = PyObject_CallOneArg(load, spec);
    PyObject *new_raised = PyErr_GetRaisedException();
    end_restoring(watch, undo_listed_writes(watch, earlier_count) && restore_compared(watch, copies, copies_count));
    PyErr_SetRaisedException(new_raised);
    for (size_t at = earlier_count; at < watch->count; at++)
        watch->writes[at].is_of_import = 1;
    return new_module;
}

/* load_module(load, spec): wrap the function with which Python loads each new module, and tell the watch when the import of a
 * section begins and ends (imports.py). */
static PyObject *load_module(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *load, *spec, *new_module = NULL;
    if (!PyArg_ParseTuple(arguments, "OO", &load, &spec))
        return NULL;
    struct module_watch *watch = attentive_watch();
    if (!watch || !watch->is_open)
        return PyObject_CallOneArg(load, spec);
    size_t copies_count = 0;
    struct compared *copies = calloc(watch->compared_count + 1, sizeof *copies);
    if (!copies)
        return PyErr_NoMemory();
    int has_begun = copy_listed_compared(watch, copies, &copies_count) && tell_watch(watch, "begin_import", PyTuple_Pack(1, spec));
    if (has_begun)
        new_module = import_and_undo(watch, load, spec, copies, copies_count);
    while (copies_count)
        release_compared(&copies[--copies_count]);
    free(copies);
    PyObject *new_raised = PyErr_GetRaisedException();
    if (has_begun && !tell_watch(watch, "end_import", PyTuple_Pack(1, new_module ? new_module : Py_None))) {
        Py_XDECREF(new_raised);
        Py_XDECREF(new_module);
        return NULL;
    }
    PyErr_SetRaisedException(new_raised);
    return new_module;
}

/* For Python: the methods */

static PyObject *none_if_done(int done) { return done ? Py_NewRef(Py_None) : NULL; }

static PyObject *activate(PyObject *self, PyObject *Py_UNUSED(unused)) { return none_if_done(make_current((struct module_watch *)self)); }

static PyObject *add_values(PyObject *self, PyObject *arguments)
{
    PyObject *values;
    Py_ssize_t number;
    if (!PyArg_ParseTuple(arguments, "O!n", &PyList_Type, &values, &number))
        return NULL;
    return watch_values((struct module_watch *)self, values, (size_t)number);
}

static PyObject *add_alone(PyObject *self, PyObject *arguments)
{
    struct module_watch *watch = (struct module_watch *)self;
    PyObject *object, *class = NULL;
    Py_ssize_t number;
    if (!PyArg_ParseTuple(arguments, "On|O!", &object, &number, &PyType_Type, &class))
        return NULL;
    struct mapped *entry = watched_entry(watch, object);
    if (entry) {
        entry->number |= (size_t)number & (IS_LISTED | IS_NAMESPACE | IS_CACHE);
    } else {
        struct object_map *map = number & IS_CACHED ? &watch->cached : &watch->lasting;
        entry = map_object(map, object, 0, NULL);
        if (!entry)
            return NULL;
        entry->number = (size_t)number;
    }
    if (PyDict_Check(object) && !(number & IS_IGNORED))
        add_dict_barrier(object);
    if (class) {
        entry = map_object(&watch->classes, object, 0, NULL);
        if (!entry)
            return NULL;
        Py_XSETREF(entry->value, Py_NewRef(class));
    }
    Py_RETURN_NONE;
}

static PyObject *number_of(PyObject *self, PyObject *object)
{
    const struct mapped *entry = watched_entry((struct module_watch *)self, object);
    return entry ? PyLong_FromSize_t(entry->number) : Py_NewRef(Py_None);
}

static PyObject *list_key(PyObject *self, PyObject *arguments)
{
    PyObject *dict, *key;
    if (!PyArg_ParseTuple(arguments, "O!U", &PyDict_Type, &dict, &key))
        return NULL;
    struct mapped *entry = watched_entry((struct module_watch *)self, dict);
    if (!entry)
        Py_RETURN_NONE;
    if (!entry->value) /* the value of a dict's entry is the set of its listed keys */
        entry->value = PySet_New(NULL);
    if (!entry->value)
        return NULL;
    return none_if_done(PySet_Add(entry->value, key) == 0);
}

static PyObject *add_results(PyObject *self, PyObject *dict)
{
    struct module_watch *watch = (struct module_watch *)self;
    const struct mapped *entry = PyDict_Check(dict) ? watched_entry(watch, dict) : NULL;
    if (!entry)
        return PyErr_Format(PyExc_TypeError, "it takes the watched dict of a cache");
    return none_if_done(watch_results(watch, dict));
}

static PyObject *forget_if_changed(PyObject *self, PyObject *arguments)
{
    PyObject *dict, *key;
    if (!PyArg_ParseTuple(arguments, "O!U", &PyDict_Type, &dict, &key))
        return NULL;
    return none_if_done(save_result((struct module_watch *)self, dict, key, 0));
}

static PyObject *add_compared(PyObject *self, PyObject *arguments)
{
    struct module_watch *watch = (struct module_watch *)self;
    PyObject *object;
    Py_ssize_t size;
    if (!PyArg_ParseTuple(arguments, "On", &object, &size))
        return NULL;
    struct mapped *entry = watched_entry(watch, object);
    if (!entry || entry->number & IS_COMPARED)
        Py_RETURN_NONE;
    entry->number |= IS_COMPARED;
    int is_cached = entry->number & IS_CACHED;
    struct compared *all = realloc(watch->compared, (watch->compared_count + 1) * sizeof *all);
    if (!all)
        return PyErr_NoMemory();
    watch->compared = all;
    size_t size_behind_header = size ? (size_t)size - sizeof(PyObject) : 0;
    all[watch->compared_count] = (struct compared){.object = Py_NewRef(object), .size = size_behind_header, .is_cached = is_cached};
    if (!accept_content(watch, &all[watch->compared_count])) {
        release_compared(&watch->compared[watch->compared_count]);
        return NULL;
    }
    watch->compared_count++;
    watch->has_chores = 1;
    Py_RETURN_NONE;
}

static PyObject *add_array(PyObject *self, PyObject *array)
{
    struct module_watch *watch = (struct module_watch *)self;
    if (Py_TYPE(array)->tp_basicsize < (Py_ssize_t)sizeof(struct array))
        return PyErr_Format(PyExc_TypeError, "it takes a writeable array of NumPy");
    if (PyList_Append(watch->arrays, array) < 0)
        return NULL;
    watch->has_chores = 1;
    allow_array_writes(watch, !watch->is_open || watch->pauses);
    Py_RETURN_NONE;
}

static PyObject *call_quietly(PyObject *self, PyObject *arguments)
{
    const char *method;
    PyObject *argument;
    if (!PyArg_ParseTuple(arguments, "sO", &method, &argument))
        return NULL;
    return ask_watch((struct module_watch *)self, method, PyTuple_Pack(1, argument));
}

static PyObject *attach(PyObject *self, PyObject *object)
{
    struct transaction *transaction = (struct transaction *)object;
    if (Py_TYPE(object) != transaction_type)
        return PyErr_Format(PyExc_TypeError, "it takes a Transaction");
    /* The transaction keeps alive what is in `owned`, so add the watch to that. */
    PyObject *new_owned = PyTuple_Pack(2, transaction->owned, self);
    if (!new_owned)
        return NULL;
    Py_SETREF(transaction->owned, new_owned);
    transaction->modules = (struct module_watch *)self;
    Py_RETURN_NONE;
}

static PyObject *check_now(PyObject *self, PyObject *Py_UNUSED(unused)) { return none_if_done(check_section((struct module_watch *)self)); }

static PyObject *run_section(PyObject *self, PyObject *const *arguments, Py_ssize_t count)
{
    struct module_watch *watch = (struct module_watch *)self;
    if (count < 1)
        return PyErr_Format(PyExc_TypeError, "it takes a function");
    if (active_log || is_section_open()) /* sections do not nest */
        return PyObject_Vectorcall(arguments[0], arguments + 1, (size_t)count - 1, NULL);
    if (!open_section(watch))
        return NULL;
    Py_INCREF(self);
    PyObject *new_result = PyObject_Vectorcall(arguments[0], arguments + 1, (size_t)count - 1, NULL);
    if (new_result && !check_section(watch))
        Py_CLEAR(new_result);
    close_section(watch);
    Py_DECREF(self);
    return new_result;
}

/* For Python: the functions */

/* `active_log` is thread-local, so its address identifies a thread. */
static PyObject *get_current(PyObject *Py_UNUSED(module), PyObject *Py_UNUSED(unused))
{
    return Py_NewRef(current_watch && current_watch->thread == &active_log ? (PyObject *)current_watch : Py_None);
}

static PyObject *mark_named(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *constants;
    int are_named = 1;
    if (!PyArg_ParseTuple(arguments, "O!|p", &PyList_Type, &constants, &are_named))
        return NULL;
    for (Py_ssize_t at = 0; at < Py_SIZE(constants); at++) {
        PyObject *constant = PyList_GET_ITEM(constants, at);
        if (PyType_IS_GC(Py_TYPE(constant)) && !is_actors(owner_number(constant)))
            set_owner(constant, are_named ? CONSTANT : 0);
    }
    Py_RETURN_NONE;
}

/* pause_watch(begins): begin or end an `unchecked` block. Such blocks may nest. When the outermost begins, note
 * which compared objects the handler has already changed. When it ends, accept the changes to the others. */
static PyObject *pause_watch(PyObject *Py_UNUSED(module), PyObject *begins)
{
    struct module_watch *watch = current_watch;
    if (!is_section_open() || (begins != Py_True && !watch->pauses))
        Py_RETURN_NONE;
    if (!watch->pauses) {
        for (size_t at = 0; at < watch->compared_count; at++)
            watch->compared[at].was_changed = differs_from_copy(&watch->compared[at]);
    }
    watch->pauses += begins == Py_True ? 1 : -1;
    allow_array_writes(watch, watch->pauses);
    if (watch->pauses)
        Py_RETURN_NONE;
    return none_if_done(accept_changes(watch));
}

/* The class */

static PyObject *watch_new(PyTypeObject *class, PyObject *Py_UNUSED(arguments), PyObject *Py_UNUSED(names))
{
    struct module_watch *self = (struct module_watch *)class->tp_alloc(class, 0);
    if (!self)
        return NULL;
    self->cached_max = CACHED_SLACK;
    if (!(self->arrays = PyList_New(0)))
        Py_CLEAR(self);
    return (PyObject *)self;
}

static int traverse_map(const struct object_map *map, visitproc visit, void *arg)
{
    for (size_t at = 0; at < map->count; at++) {
        Py_VISIT(map->all[at].object);
        Py_VISIT(map->all[at].value);
    }
    return 0;
}

/* The App holds its watch, and the modules hold the App. That is a cycle, so the garbage collector must see these
 * references to free all three with their build. */
static int watch_traverse(PyObject *self, visitproc visit, void *arg)
{
    struct module_watch *watch = (struct module_watch *)self;
    const struct object_map *maps[] = {&watch->lasting, &watch->cached, &watch->properties, &watch->plans, &watch->classes};
    for (size_t at = 0; at < Py_ARRAY_LENGTH(maps); at++) {
        int status = traverse_map(maps[at], visit, arg);
        if (status)
            return status;
    }
    for (size_t at = 0; at < watch->count; at++) {
        Py_VISIT(watch->writes[at].subject);
        Py_VISIT(watch->writes[at].key);
        Py_VISIT(watch->writes[at].old);
    }
    for (size_t at = 0; at < watch->compared_count; at++) {
        Py_VISIT(watch->compared[at].object);
        Py_VISIT(watch->compared[at].content);
    }
    Py_VISIT(watch->arrays);
    Py_VISIT(Py_TYPE(self));
    return 0;
}

/* Stop being the current watch. This runs before the collector empties the modules' dicts, which must not look like
 * writes. */
static void watch_finalize(PyObject *self)
{
    if (current_watch == (struct module_watch *)self)
        current_watch = NULL;
}

static int watch_clear(PyObject *self)
{
    struct module_watch *watch = (struct module_watch *)self;
    watch_finalize(self);
    while (watch->count)
        release_write(&watch->writes[--watch->count]);
    while (watch->compared_count)
        release_compared(&watch->compared[--watch->compared_count]);
    free_objects(&watch->properties);
    free_objects(&watch->cached);
    free_objects(&watch->lasting);
    free_objects(&watch->classes);
    free_objects(&watch->plans);
    return 0;
}

static void watch_dealloc(PyObject *self)
{
    struct module_watch *watch = (struct module_watch *)self;
    PyTypeObject *class = Py_TYPE(self);
    PyObject_GC_UnTrack(self);
    watch_clear(self);
    Py_XDECREF(watch->arrays);
    free(watch->writes);
    free(watch->compared);
    class->tp_free(self);
    Py_DECREF(class);
}

int add_module_watch(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"activate", activate, METH_NOARGS, "Make it the watch that sees this thread's writes."},
        {"add_values", add_values, METH_VARARGS, "(list, number): watch them and their parts. Returns the objects that it cannot take apart."},
        {"add_alone", add_alone, METH_VARARGS, "(object, number[, the class whose dict it is]): watch it without its parts."},
        {"add_results", add_results, METH_O, "(dict of a cache): watch the results in it."},
        {"forget_if_changed", forget_if_changed, METH_VARARGS, "(dict, name): remove that entry if the section leaves a change."},
        {"add_compared", add_compared, METH_VARARGS, "(watched object, its size or 0): compare it around each section."},
        {"add_array", add_array, METH_O, "(array of NumPy): make it read-only during each section."},
        {"list_key", list_key, METH_VARARGS, "(watched dict, name): let sections change that entry."},
        {"number_of", number_of, METH_O, "(object): its origin and its flags; None if it is not watched."},
        {"call_quietly", call_quietly, METH_VARARGS, "(name of a method, argument): call it outside of a handler's checks."},
        {"attach", attach, METH_O, "(Transaction): make each of its transactions a section."},
        {"check", check_now, METH_NOARGS, "Raise if the running section has left a change that is not listed."},
        {"run", (PyCFunction)(void (*)(void))run_section, METH_FASTCALL, "(function, *arguments): call it as a section."},
        {NULL, NULL, 0, NULL},
    };
    static PyMemberDef members[] = {
        {"marks_constants", Py_T_INT, offsetof(struct module_watch, marks_constants), 0, "Whether the state may hold undeclared objects."},
        {"lists_objects", Py_T_INT, offsetof(struct module_watch, lists_objects), 0, "Whether App(scratch=...) lists anything."},
        {"is_open", Py_T_INT, offsetof(struct module_watch, is_open), Py_READONLY, "Whether a section is running."},
        {NULL, 0, 0, 0, NULL},
    };
    static PyType_Slot slots[] = {
        {Py_tp_doc, "The objects that the modules of one build hold, and the writes to them."},
        {Py_tp_new, watch_new},
        {Py_tp_traverse, watch_traverse},
        {Py_tp_clear, watch_clear},
        {Py_tp_finalize, watch_finalize},
        {Py_tp_dealloc, watch_dealloc},
        {Py_tp_methods, methods},
        {Py_tp_members, members},
        {0, NULL},
    };
    static PyType_Spec spec = {"leftfold.actors._native.WatchedObjects", sizeof(struct module_watch), 0,
                               Py_TPFLAGS_DEFAULT | Py_TPFLAGS_BASETYPE | Py_TPFLAGS_HAVE_GC, slots};
    static PyMethodDef functions[] = {
        {"current_watch", get_current, METH_NOARGS, "The watch that sees this thread's writes, or None."},
        {"mark_named", mark_named, METH_VARARGS, "(list[, bool]): have the state refer to these objects by name, or no longer."},
        {"load_module", load_module, METH_VARARGS, "(function, spec): load a module with that function of importlib."},
        {"pause_watch", pause_watch, METH_O, "(bool): begin or end a block whose writes to the modules stay."},
        {NULL, NULL, 0, NULL},
    };
    module_watch_type = (PyTypeObject *)PyType_FromSpec(&spec);
    if (!module_watch_type || PyModule_AddType(module, module_watch_type) < 0)
        return 0;
    return PyModule_AddFunctions(module, functions) == 0 && add_module_barriers(module) && add_cache_hooks(module);
}
