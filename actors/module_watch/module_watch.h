/* The barriers around the objects that an app's modules hold. __init__.py states the rule that they enforce.
 *
 *     SEEN = set()
 *     def handler(self, name): SEEN.add(name)  # No snapshot holds this, so a restarted replica would differ.
 *
 * A *section* is a stretch of time in which the machine runs the app's code: a transaction, an upcaster, or the
 * hooks of a message. walk.c finds all objects that the modules lead to, and gives each an *entry* in the watch and
 * a *barrier*, which reports writes (barriers.c). Each write of a section is logged before it happens, and is undone
 * when the section ends (writes.c). A write is *listed* if App(scratch=...) allows it. A change that is not listed
 * also fails the section.
 *
 * Functions that return int return 0 with a Python exception set.
 */
#pragma once
#include "undo_log.h"

/* The low bits of `number` in an object's entry. The other bits are its *origin*: the index of the module member that
 * has led to the object, by which an error names it. */
enum watch_flags {
    IS_LISTED = 1,    /* App(scratch=...) covers it */
    IS_CACHED = 2,    /* a function has cached it, and may drop it */
    IS_NAMESPACE = 4, /* it is the dict of a module, of a class or of an enum's member */
    IS_CACHE = 8,     /* it is the dict in which `functools.cache` keeps results */
    IS_IGNORED = 16,  /* it belongs to a library */
    HAS_SAVED_CONTENT = 32, /* the running section has saved its whole content */
    HAS_SAVED_ORDER = 64, /* the running section has saved the order of its keys */
    IS_COMPARED = 128, /* it has no barrier, and is compared instead (struct compared) */
    ORIGIN_SHIFT = 8,
};

/* The walk looks into tuples up to this depth at once, and gives them no entry. */
enum { TUPLE_DEPTH_MAX = 4 };

/* What the walk does with the instances of a class, as `Plan` in walk.py. */
enum plan { SKIP, ASK_PYTHON, ENTER, ENTER_AND_MARK };

/* One write in the log of a section, with what it has replaced. */
struct module_write {
    enum { SAVED_ENTRY, SAVED_ORDER, SAVED_SLOT, SAVED_CONTENT, SAVED_RESULT } kind; /* as `Saved` in changes.py */
    int is_listed, line;
    int is_fleeting; /* this cached result is forgotten even if the section passes; see caches.c */
    int is_of_import; /* the write happened while the section imported a module */
    PyObject *subject, *key, *old, *code; /* references, or NULL. `code` and `line` locate a write that is not listed */
    size_t offset;                        /* of a slot */
};

/* An object without a barrier. Its memory is compared before and after each section. */
struct compared {
    PyObject *object;
    PyObject *bytes;   /* a copy of that memory */
    PyObject *content; /* what Python needs to restore the object */
    size_t size; /* of the memory behind its header; 0 if its items or its buffer are compared instead */
    int is_cached; /* only a cache holds it */
    int was_changed; /* it already differed when the running `unchecked` block began */
};

/* A running call of a cached function or property. The references are borrowed. */
struct cached_call {
    PyObject *function, *arguments; /* `arguments` is a tuple, or the object of a property */
    PyObject *names;                /* the dict of the keyword arguments, or NULL */
    size_t changes_count;           /* that of the watch when the call began */
};

/* The watch over the modules of one build. */
struct module_watch {
    PyObject_HEAD
    /* The entries of the watched objects: those that the modules hold, and those that only a cache holds. The value
     * of a dict's entry is the set of its listed keys, or NULL. */
    struct object_map lasting, cached;
    struct object_map plans; /* the `enum plan` of each class */
    struct object_map classes; /* the class that each watched class dict belongs to */
    struct object_map properties; /* by object, a dict of the results of its `cached_property`s */
    /* once `cached` has more entries, it is rebuilt, to let go of the results that caches have dropped */
    size_t cached_max;
    /* The log of the running section, oldest first. */
    struct module_write *writes;
    size_t count, capacity;
    struct compared *compared;
    size_t compared_count;
    PyObject *arrays;   /* a list of NumPy's arrays, which are read-only during a section */
    const void *thread; /* the address of `active_log` in the thread that runs the machine */
    int is_open;        /* a section is running */
    int pauses; /* how many `unchecked` blocks are running, whose writes stay */
    int is_busy; /* the watch itself is writing, so the barriers ignore writes */
    int has_chores;     /* a section needs the slow steps: the log has writes, or there are compared objects or arrays */
    int has_unlisted;   /* one of the writes is not listed */
    int has_passed; /* the last check has found no change, and no unlisted write has followed it */
    size_t changes_count; /* the number of all writes so far, apart from the fills of barriers.c */
    const struct cached_call *call; /* the innermost one, or NULL */
    int has_fleeting;       /* the section has cached the result of a function that has written */
    int lists_objects;      /* App(scratch=...) is not empty */
    int marks_constants; /* the state may hold undeclared objects, so the walk marks those that it may store only by name */
};

/* The watch of the build that was loaded last, or that ran last. Borrowed, or NULL. */
extern struct module_watch *current_watch;
extern PyTypeObject *module_watch_type;

/* sections.c. A transaction opens, checks and closes a section, and `watch` is NULL for a build that is not watched.
 * The inline functions handle the common case, in which there is nothing to do, and call the slow ones otherwise. */

int open_slowly(struct module_watch *watch);
int check_slowly(struct module_watch *watch);
void close_slowly(struct module_watch *watch);

static inline int open_section(struct module_watch *watch)
{
    if (!watch)
        return 1;
    watch->thread = &active_log;
    if (watch != current_watch || watch->has_chores)
        return open_slowly(watch);
    watch->is_open = 1;
    return 1;
}

/* Fail if the section leaves a change that is not listed. */
static inline int check_section(struct module_watch *watch) { return !watch || !watch->has_chores || check_slowly(watch); }

/* Undo the section's changes. A raised exception stays set. */
static inline void close_section(struct module_watch *watch)
{
    if (!watch)
        return;
    if (watch->has_chores)
        close_slowly(watch);
    watch->is_open = watch->pauses = 0;
}

/* Call a method that watch.py defines, outside of the handler's checks and unseen by the barriers. Steals `new_arguments`,
 * which is NULL after an error. */
PyObject *ask_watch(struct module_watch *watch, const char *method, PyObject *new_arguments);
/* Return whether an object without a barrier has changed. `of_listed` chooses between the listed objects and the
 * others. */
int has_changed_compared(const struct module_watch *watch, int of_listed);
int add_module_watch(PyObject *module);

/* Return whether the running handler belongs to a build whose modules are watched. */
static inline int is_section_open(void) { return current_watch && current_watch->is_open && current_watch->thread == &active_log; }

/* walk.c */

/* Return the entry of a watched object, or NULL. The pointer is valid until the next object is added. */
struct mapped *watched_entry(const struct module_watch *watch, PyObject *object);
/* Return whether the modules of the current build hold this object. A release asks that outside of any section. */
static inline int is_of_current_build(PyObject *object) { return current_watch && watched_entry(current_watch, object); }
/* Return whether the running handler's modules hold this object. */
static inline int is_of_modules(PyObject *object) { return is_section_open() && watched_entry(current_watch, object); }
/* Watch these values and their parts under `number`. Returns a list of the objects that Python has to take apart. */
PyObject *watch_values(struct module_watch *watch, PyObject *values, size_t number);
/* Return the `enum plan` for the instances of a class, or -1 with an exception. */
int plan_for(struct module_watch *watch, PyTypeObject *class);
/* If an object equals only itself, mark it as a constant, so that no actor can store a copy of it. */
int mark_if_unique(struct module_watch *watch, PyObject *value);

/* caches.c */

/* Watch a result that is about to enter the dict of a cache. `number` is that dict's. */
int note_result(struct module_watch *watch, PyObject *dict, PyObject *key, PyObject *entry, size_t number);
/* Watch the results in the dict of a cache. */
int watch_results(struct module_watch *watch, PyObject *dict);
/* Watch the results of properties again, after the watch has forgotten all cached objects. */
int renew_properties(struct module_watch *watch);
/* Remove a result from the dict of a cache. */
int forget_result(PyObject *dict, PyObject *key);
int add_cache_hooks(PyObject *module);

/* barriers.c */

extern PyGetSetDef watched_attributes[];
/* Two quick filters for the instances of Python classes: one by an object's address, and one by that of its class. A
 * byte is 0 if no watch has ever held an object that maps to it. A large table fills the first filter, but not the
 * second. */
enum { FILTER_BYTES = 1 << 13 };
extern uint8_t may_be_watched[FILTER_BYTES], may_be_watched_class[FILTER_BYTES];

static inline int is_watched_container(PyObject *value) { return Py_TYPE(value)->tp_getset == watched_attributes; }
static inline PyTypeObject *unwatched_class_of(PyObject *value) { return is_watched_container(value) ? Py_TYPE(value)->tp_base : Py_TYPE(value); }
static inline size_t filter_index(const void *address) { return ((uintptr_t)address >> 4) % FILTER_BYTES; }

static inline int passes_watch_filters(PyObject *object)
{
    return __builtin_expect(may_be_watched[filter_index(object)], 0) && may_be_watched_class[filter_index(Py_TYPE(object))];
}

/* Return the watch that may care about a write of this thread, or NULL. */
static inline struct module_watch *attentive_watch(void)
{
    struct module_watch *watch = current_watch;
    if (!watch || watch->thread != &active_log || watch->is_busy)
        return NULL;
    return watch->is_open || !active_log ? watch : NULL; /* a build that is not watched may write anything */
}

void add_dict_barrier(PyObject *dict);
void add_container_barrier(PyObject *container);
int before_container_write(PyObject *container);
/* Report a write to the code or the defaults of a function, which are not in its __dict__. */
int before_function_write(PyObject *function, PyObject *name);
int note_slot_write(PyObject *object, size_t offset);
int add_module_barriers(PyObject *module);

/* writes.c */

/* Each of these saves what a write is about to replace. The caller has filled in `write.subject`, whether the write is
 * listed, and the line that makes it. */
int save_entry(struct module_watch *watch, struct module_write write, PyObject *key, int is_new);
int save_attribute(struct module_watch *watch, struct module_write write, PyObject *name);
int save_order(struct module_watch *watch, struct module_write write);
int save_slot(struct module_watch *watch, struct module_write write, size_t offset);
int save_content(struct module_watch *watch, struct module_write write);
/* Note that a result is about to be cached under this key. */
int save_result(struct module_watch *watch, PyObject *dict, PyObject *key, int is_fleeting);
/* Make the next write to each object save it anew, so that `undo_listed_writes` can return to this moment. */
void begin_saving_anew(struct module_watch *watch);
/* Undo the listed writes after the first `kept` writes, and leave the others in the log. No exception may be set. */
int undo_listed_writes(struct module_watch *watch, size_t kept);
/* Undo all writes, newest first. No exception may be set. */
int undo_writes(struct module_watch *watch);
void release_write(struct module_write *write);
