/* Sees each write to an app's modules before it happens, and decides whether it counts; see module_watch.h.
 *
 * A *section* is one run of the app's code, such as a transaction, and its writes are undone when it ends. A write that
 * *counts* is saved for that undo (`must_save`). A *barrier* is whatever tells this file about a write:
 *
 * - A dict gets a watcher, through CPython's PyDict_Watch. That also covers the attributes of most objects.
 * - A list, a set or a deque is given a subclass, whose methods announce each write (barriers.py).
 * - The descriptor of a slot reports its writes (transaction/tracked_fields.c).
 *
 * Not every write during a section is the handler's fault. Python finishes a lazy import, a logger counts its
 * records, a library keeps what it has computed. So this file looks at the functions on the stack, and tells these
 * apart (`is_bookkeeping`, `is_run_by_machine`, `is_fill`). That is done in C because a dict watcher should run no
 * Python code.
 *
 * So a write has one of three fates:
 *
 * - It is ignored, and stays. That is bookkeeping, and whatever the machine has not run, such as a test's own write.
 * - It is saved as *listed*: it is undone, and the section passes. That is a write that App(scratch=...) allows, or
 *   a library's fill.
 * - It is saved as unlisted: it is undone, and fails the section if it has left a change.
 *
 * Each watched object has an *entry* in the watch. The entry's `number` holds flags such as IS_LISTED.
 */
#include "module_watch.h"

#include "graph.h"
#include "logged_sources.h"
#include "tracked.h"
#include "type_object.h"

#include <opcode_ids.h>

uint8_t may_be_watched[1 << 13];
/* The id of the dict watcher, once `prepare_barriers` has added it. */
static int watcher = -1;
static PyObject *watched_classes; /* a dict of the subclasses with barriers, by their bases */
static PyObject *name_key;

/* Borrowed from the tuple that barriers.py passes. The first three are sets of top-level packages. */
static PyObject *observers, *bookkeepers, *standard_packages;
static PyObject *machine_prefixes; /* a tuple of the beginnings of module names */
static PyObject *own_package, *lazy_import_class;
static PyObject *reading_methods; /* a set of the names of the methods that serve a read; see `is_fill` */

/* Frames */

/* What kind of code a frame runs, judged by the names of its module and its function. barriers.py lists the packages
 * of each kind. */
struct frame_kind {
    PyObject *code; /* borrowed from its frame */
    int is_machine;    /* one of the packages that call the app's code on a replica */
    int is_import;     /* importlib's loading of a module */
    int is_leftfold;   /* any code of leftfold */
    int is_observer;   /* a `__del__`, or a package such as a logger that each replica may configure in its own way */
    int is_bookkeeper; /* a package such as `enum`, which keeps its own records in classes */
    int is_standard;   /* the standard library */
};

static int has_prefix(PyObject *name, PyObject *prefixes)
{
    for (Py_ssize_t at = 0; at < Py_SIZE(prefixes); at++)
        if (PyUnicode_Tailmatch(name, PyTuple_GET_ITEM(prefixes, at), 0, PY_SSIZE_T_MAX, -1) == 1)
            return 1;
    return 0;
}

static struct frame_kind kind_of_frame(PyFrameObject *frame)
{
    PyCodeObject *new_code = PyFrame_GetCode(frame);
    PyObject *new_globals = PyFrame_GetGlobals(frame), *module_name = PyDict_GetItem(new_globals, name_key);
    struct frame_kind kind = {.code = (PyObject *)new_code};
    if (module_name && PyUnicode_CheckExact(module_name)) {
        Py_ssize_t dot = PyUnicode_FindChar(module_name, '.', 0, PY_SSIZE_T_MAX, 1);
        PyObject *new_package = dot < 0 ? Py_NewRef(module_name) : PyUnicode_Substring(module_name, 0, dot);
        if (!new_package)
            Py_FatalError("no memory to note a write to a module");
        kind.is_leftfold = PyUnicode_Compare(new_package, own_package) == 0;
        kind.is_machine = kind.is_leftfold && has_prefix(module_name, machine_prefixes);
        kind.is_observer = PySet_Contains(observers, new_package) == 1;
        kind.is_bookkeeper = PySet_Contains(bookkeepers, new_package) == 1;
        kind.is_standard = PySet_Contains(standard_packages, new_package) == 1;
        Py_DECREF(new_package);
    }
    kind.is_observer |= PyUnicode_EqualToUTF8(new_code->co_name, "__del__");
    kind.is_import = kind.is_standard && PyUnicode_EqualToUTF8(new_code->co_name, "_load_unlocked");
    Py_DECREF(new_globals);
    Py_DECREF(new_code);
    return kind;
}

/* Return whether a write to a namespace is only Python's or leftfold's own bookkeeping. That is a name such as
 * `__doc__`, the end of a lazy import, a new submodule, or a write that leftfold or a bookkeeping package makes for
 * itself. */
static int is_bookkeeping(PyObject *namespace, PyObject *key, PyObject *value)
{
    if (!key || !PyUnicode_CheckExact(key))
        return 0;
    Py_ssize_t length = PyUnicode_GET_LENGTH(key);
    int is_dunder = length > 2 && PyUnicode_READ_CHAR(key, 0) == '_' && PyUnicode_READ_CHAR(key, length - 1) == '_';
    if (is_dunder)
        return 1;
    PyObject *old = PyDict_GetItem(namespace, key);
    int ends_lazy_import = old && (PyObject *)Py_TYPE(old) == lazy_import_class;
    int adds_submodule = !old && value && PyModule_Check(value);
    if (ends_lazy_import || adds_submodule)
        return 1;
    PyFrameObject *frame = PyEval_GetFrame();
    if (!frame)
        return 0;
    struct frame_kind caller = kind_of_frame(frame);
    PyObject *function = ((PyCodeObject *)caller.code)->co_name;
    int acts_for_caller = PyUnicode_EqualToUTF8(function, "__setattr__") || PyUnicode_EqualToUTF8(function, "__delattr__");
    return (caller.is_leftfold || caller.is_bookkeeper) && !acts_for_caller;
}

/* Return the instruction that a frame is executing. */
static int opcode_of(PyFrameObject *frame)
{
    PyCodeObject *new_code = PyFrame_GetCode(frame);
    PyObject *new_bytes = PyCode_GetCode(new_code);
    if (!new_bytes)
        Py_FatalError("no memory to note a write to a module");
    int at = PyFrame_GetLasti(frame);
    int opcode = at < 0 ? NOP : (uint8_t)PyBytes_AS_STRING(new_bytes)[at];
    Py_DECREF(new_bytes);
    Py_DECREF(new_code);
    return opcode;
}

/* Return whether a frame runs the code of one of the watched modules. */
static int is_of_app(const struct module_watch *watch, PyFrameObject *frame)
{
    PyObject *new_globals = PyFrame_GetGlobals(frame);
    int is_watched = watched_entry(watch, new_globals) != NULL;
    Py_DECREF(new_globals);
    return is_watched;
}

/* Return whether a frame runs a method that assigns an attribute of its own object. `subject` is that object, or its
 * __dict__. */
static int assigns_own_attribute(const struct module_watch *watch, PyFrameObject *frame, PyObject *subject)
{
    PyCodeObject *new_code = PyFrame_GetCode(frame);
    int may_be_assigning_method = new_code->co_argcount && opcode_of(frame) == STORE_ATTR;
    PyObject *new_names = may_be_assigning_method ? PyCode_GetVarnames(new_code) : NULL;
    PyObject *new_self = new_names ? PyFrame_GetVar(frame, PyTuple_GET_ITEM(new_names, 0)) : NULL;
    int has_dict = new_self && watched_entry(watch, new_self) && Py_TYPE(new_self)->tp_dictoffset && !PyType_Check(new_self);
    int result = new_self == subject || (has_dict && attributes_of(new_self) == subject);
    PyErr_Clear(); /* the method may have deleted its argument */
    Py_XDECREF(new_self);
    Py_XDECREF(new_names);
    Py_DECREF(new_code);
    return result;
}

/* Return whether a write is a *fill*, with which a library keeps what it has computed on first use. A fill is undone,
 * but does not fail the section. The app's own code never makes a fill. A library's code makes one in two ways:
 *
 * - It writes while it serves a read, as in `URL.host`, `hash(VERSION)` or `SORTED[5]`.
 * - A method assigns an attribute of its own object that `was_empty`: missing, or None. That is no fill if the app
 *   has reached the method by assigning an attribute or an item, since the app then means to change the object.
 *
 * This is a heuristic, and no exact test exists. The first of these methods is a fill and the second is not, but both
 * make the same reads and the same write:
 *
 *     def pattern(self):                        def claim(self):
 *         if self._pattern is None:                 if self._token is None:
 *             self._pattern = compile(...)              self._token = issue(...)
 *
 * Undoing both keeps the replicas equal, but `claim` forgets its token. Failing both would refuse one in six of about a
 * hundred common objects from libraries, such as a version of `packaging`, a `SortedList` and Django's validators.
 */
static int is_fill(const struct module_watch *watch, PyObject *subject, int was_empty)
{
    PyFrameObject *new_frame = (PyFrameObject *)Py_XNewRef(PyEval_GetFrame());
    int fills_attribute = was_empty && new_frame && assigns_own_attribute(watch, new_frame, subject);
    int is_read = 0;
    /* Walk outwards until a frame is serving a read, or belongs to the app or to the machine. */
    while (new_frame && !is_read) {
        int opcode = opcode_of(new_frame);
        if (is_of_app(watch, new_frame)) {
            is_read = opcode == LOAD_ATTR;
            fills_attribute &= opcode != STORE_ATTR && opcode != STORE_SUBSCR;
            break;
        }
        struct frame_kind caller = kind_of_frame(new_frame);
        if (caller.is_machine)
            break;
        is_read = !caller.is_leftfold && (opcode == LOAD_ATTR || PySet_Contains(reading_methods, ((PyCodeObject *)caller.code)->co_name) == 1);
        Py_SETREF(new_frame, PyFrame_GetBack(new_frame));
    }
    Py_XDECREF(new_frame);
    PyErr_Clear();
    return is_read || fills_attribute;
}

/* Return whether the machine is running the code that writes, and not a test, the import of a build, or a logger that
 * only some replicas have. This also stores in `write` the nearest line outside of leftfold and the standard
 * library.
 *
 * It walks the stack from the inside out, and the first of these frames decides:
 *
 * - A frame of the machine means yes.
 * - A frame of an observer means no, and so does an import outside of a section.
 *
 * With no such frame, the answer is whether a section is open. */
static int is_run_by_machine(const struct module_watch *watch, struct module_write *write)
{
    int result = watch->is_open;
    PyFrameObject *new_frame = (PyFrameObject *)Py_XNewRef(PyEval_GetFrame());
    while (new_frame) {
        struct frame_kind caller = kind_of_frame(new_frame);
        if (caller.is_machine || (caller.is_import && !watch->is_open)) {
            result = caller.is_machine;
            break;
        }
        if (caller.is_observer && is_called_by_app() != 1) { /* a tracer may have wrapped the app's function */
            result = 0;
            break;
        }
        if (!write->code && !caller.is_standard && !caller.is_leftfold) {
            write->code = caller.code;
            write->line = PyFrame_GetLineNumber(new_frame);
        }
        Py_SETREF(new_frame, PyFrame_GetBack(new_frame));
    }
    Py_XDECREF(new_frame);
    PyErr_Clear();
    return result;
}

/* Writes */

/* Return whether a write has to be saved. If it is a fill, this also marks it as listed, so that it does not fail the
 * section. Within a section, a write to a listed object is saved without a look at the stack. Any other write
 * is saved only if the machine runs it, and no `unchecked` block has paused the watch. */
static int must_save(struct module_watch *watch, struct module_write *write, int was_empty)
{
    int is_listed_in_section = write->is_listed && watch->is_open;
    if (!is_listed_in_section && (watch->pauses || !is_run_by_machine(watch, write)))
        return 0;
    if (!write->is_listed && is_fill(watch, write->subject, was_empty))
        write->is_listed = 1;
    else
        watch->changes_count++;
    return 1;
}

/* Return whether the section has saved the whole content of this object, so that a further write needs no saving. If
 * so, the write is still counted as a change. */
static int has_saved_content(struct module_watch *watch, const struct mapped *entry)
{
    int is_saved = (entry->number & HAS_SAVED_CONTENT) != 0;
    if (is_saved)
        watch->changes_count++;
    return is_saved;
}

int before_container_write(PyObject *container)
{
    struct module_watch *watch = attentive_watch();
    const struct mapped *entry = watch ? watched_entry(watch, container) : NULL;
    if (!entry || has_saved_content(watch, entry))
        return 1;
    struct module_write write = {.subject = container, .is_listed = entry->number & IS_LISTED};
    return !must_save(watch, &write, 0) || save_content(watch, write);
}

int note_slot_write(PyObject *object, size_t offset)
{
    struct module_watch *watch = attentive_watch();
    const struct mapped *entry = watch ? watched_entry(watch, object) : NULL;
    if (!entry)
        return 1;
    struct module_write write = {.subject = object, .is_listed = entry->number & IS_LISTED};
    PyObject *old = *(PyObject **)((char *)object + offset);
    int was_empty = !old || old == Py_None;
    return !must_save(watch, &write, was_empty) || save_slot(watch, write, offset);
}

int before_function_write(PyObject *function, PyObject *name)
{
    struct module_watch *watch = attentive_watch();
    const struct mapped *entry = watch ? watched_entry(watch, function) : NULL;
    if (!entry)
        return 1;
    struct module_write write = {.subject = function, .is_listed = entry->number & IS_LISTED};
    return !must_save(watch, &write, 0) || save_attribute(watch, write, name);
}

/* Save the entry of the written dict for each key of `source`. */
static int save_all_entries(struct module_watch *watch, struct module_write write, PyObject *source, int are_new)
{
    PyObject *key;
    for (Py_ssize_t at = 0; PyDict_Next(source, &at, &key, NULL);)
        if (!save_entry(watch, write, key, are_new))
            return 0;
    return 1;
}

/* Save what one event of a dict watcher is about to replace. For the event CLONED, `key` is the dict whose entries
 * arrive. */
static int save_dict_event(struct module_watch *watch, struct module_write write, PyDict_WatchEvent event, PyObject *key)
{
    switch (event) {
    case PyDict_EVENT_CLONED:
        return save_all_entries(watch, write, key, 1);
    case PyDict_EVENT_CLEARED:
        return save_order(watch, write) && save_all_entries(watch, write, write.subject, 0);
    case PyDict_EVENT_DELETED:
        return save_order(watch, write) && save_entry(watch, write, key, 0);
    default:
        return save_entry(watch, write, key, event == PyDict_EVENT_ADDED);
    }
}

/* Decide whether a write to a dict counts, and if so, save it. */
static int note_dict_event(struct module_watch *watch, PyDict_WatchEvent event, PyObject *dict, PyObject *key, PyObject *value)
{
    const struct mapped *entry = watched_entry(watch, dict);
    if (!entry || has_saved_content(watch, entry))
        return 1;
    size_t number = entry->number;
    if (number & IS_CACHE) /* the dict of a `functools` cache, in which only a new result matters (caches.c) */
        return event != PyDict_EVENT_ADDED || note_result(watch, dict, key, value, number);
    /* An OrderedDict is also compared with a copy after each section, which finds the changes of its keys. */
    if (PyODict_Check(dict) && event != PyDict_EVENT_MODIFIED)
        return 1;
    int has_name = key && PyUnicode_CheckExact(key);
    /* The whole dict may be listed, or only this name: the entry's `value` is the set of the listed names. */
    int is_listed = number & IS_LISTED || (has_name && entry->value && PySet_Contains(entry->value, key) == 1);
    if (number & IS_NAMESPACE && is_bookkeeping(dict, key, value))
        return 1;
    struct module_write write = {.subject = dict, .is_listed = is_listed};
    /* Whether a name is getting its first value, which may be a fill. */
    int was_empty = !is_listed && has_name && (event == PyDict_EVENT_ADDED || PyDict_GetItem(dict, key) == Py_None);
    if (!must_save(watch, &write, was_empty))
        return 1;
    /* An empty listed dict is usually a memo. Save it whole, so that further writes to it need no saving. */
    if (number & IS_LISTED && !(number & IS_NAMESPACE) && !PyDict_GET_SIZE(dict))
        return save_content(watch, write);
    return save_dict_event(watch, write, event, key);
}

/* The dict watcher. It cannot refuse a write, and a write that it missed would let replicas differ. So if there is
 * no memory to save one, the process ends. */
static int on_dict_event(PyDict_WatchEvent event, PyObject *dict, PyObject *key, PyObject *value)
{
    struct module_watch *watch = event == PyDict_EVENT_DEALLOCATED ? NULL : attentive_watch();
    if (!watch)
        return 0;
    PyObject *new_raised = PyErr_GetRaisedException();
    if (!note_dict_event(watch, event, dict, key, value) && !ignore_wrong_value())
        Py_FatalError("no memory to note a write to a module");
    PyErr_SetRaisedException(new_raised);
    return 0;
}

void add_dict_barrier(PyObject *dict) { PyDict_Watch(watcher, dict); }

/* The subclasses of containers. Like those in the state (declared/shape.c), they differ from their bases only under
 * `type()`. */

static PyObject *base_class(PyObject *self, void *Py_UNUSED(unused)) { return Py_NewRef(Py_TYPE(self)->tp_base); }

static PyObject *new_plain(PyTypeObject *class, PyObject *arguments, PyObject *names)
{
    return PyObject_Call((PyObject *)class->tp_base, arguments, names);
}

/* Look up the base's slot at each call, since that of sets may be replaced later (determinism/sorted_sets.c). */
static PyObject *iterate_as_base(PyObject *self) { return Py_TYPE(self)->tp_base->tp_iter(self); }

PyGetSetDef watched_attributes[] = {{"__class__", base_class, NULL, NULL, NULL}, {NULL, NULL, NULL, NULL, NULL}};

void add_container_barrier(PyObject *container)
{
    if (!is_watched_container(container))
        set_class(container, (PyTypeObject *)PyDict_GetItem(watched_classes, (PyObject *)Py_TYPE(container)));
}

/* For Python */

/* new_watched_class(base): make the subclass of list, set or deque to which barriers.py adds its methods. */
static PyObject *new_watched_class(PyObject *Py_UNUSED(module), PyObject *base)
{
    if (!require_known_layouts())
        return NULL;
    PyType_Slot slots[] = {{Py_tp_getset, watched_attributes}, {Py_tp_new, new_plain}, {Py_tp_iter, iterate_as_base}, {0, NULL}};
    PyType_Spec spec = {.name = "builtins.watched", .flags = Py_TPFLAGS_DEFAULT, .slots = slots};
    PyObject *new_class = PyType_FromSpecWithBases(&spec, base);
    if (!new_class)
        return NULL;
    /* A loop that began before the class was replaced goes on through this slot, which is not inherited. */
    layout_of((PyTypeObject *)new_class)->next_item = layout_of((PyTypeObject *)base)->next_item;
    if (PyDict_SetItem(watched_classes, base, new_class) < 0)
        Py_CLEAR(new_class);
    return new_class;
}

/* announce_write(container): the methods of those subclasses call this before they change anything. */
static PyObject *announce_write(PyObject *Py_UNUSED(module), PyObject *container)
{
    return !is_watched_container(container) || before_container_write(container) ? Py_NewRef(Py_None) : NULL;
}

static PyObject *prepare_barriers(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    if (!PyArg_ParseTuple(arguments, "O!O!O!O!UOO", &PyFrozenSet_Type, &observers, &PyFrozenSet_Type, &bookkeepers,
                          &PyFrozenSet_Type, &standard_packages, &PyTuple_Type, &machine_prefixes, &own_package,
                          &reading_methods, &lazy_import_class))
        return NULL;
    Py_INCREF(arguments); /* it lasts as long as the process */
    watcher = PyDict_AddWatcher(on_dict_event);
    return watcher < 0 ? NULL : Py_NewRef(Py_None);
}

int add_module_barriers(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"prepare_barriers", prepare_barriers, METH_VARARGS, "Say whose frames are whose (barriers.py). Call it once."},
        {"new_watched_class", new_watched_class, METH_O, "(list, set or deque): make its subclass for the objects of modules."},
        {"announce_write", announce_write, METH_O, "(container of a module): note that it is about to change."},
        {NULL, NULL, 0, NULL},
    };
    watched_classes = PyDict_New();
    name_key = PyUnicode_InternFromString("__name__");
    return watched_classes && name_key && PyModule_AddFunctions(module, functions) == 0;
}
