/* Reads the objects of a serialized graph. graph_format.py describes the bytes, and calls each object that has an
 * identity an *entry*.
 *
 * Entries may refer to each other in cycles, so none can be built from finished parts. The reader works in passes:
 *
 * 1. It creates each entry as an empty object. No constructor runs.
 * 2. It fills each entry with its attributes and items. A reference to another entry is just an index into the list
 *    of objects.
 * 3. It adds the keys and the set members that pass 2 has left out, which are those that hold an entry. Hashing one
 *    runs the app's `__hash__`, which may read any attribute of any object, so it has to wait until all are filled.
 *    An entry's *needs* say what was left out of it.
 *
 * A hash may even read another dict or set that pass 3 fills. So that pass repeats until every key is found under
 * its hash.
 *
 * The app's code runs only to hash and compare keys. loading.py supplies a `struct layout` for each stored class,
 * which says how to make its instances in the build that reads them. The result is not tracked yet: the caller
 * adopts it.
 *
 * `read_graph` runs the passes: `make_empty` is pass 1, `fill_entry` pass 2, and `meet_needs` pass 3. Between the first
 * two, it reads the end of the bytes: the *serials*, which are the objects' lasting numbers, and the *links*, which say
 * that a dict is the __dict__ of an object.
 *
 * Nearly every function that returns an int returns 0 after a failure. `damaged() != NULL` is such a 0, with the
 * exception set.
 */
#include "serialized_graph.h"

/* How often pass 3 is repeated. Each round settles at least one more level of containers whose keys' hashes depend
 * on other containers. */
enum { ROUNDS_MAX = 100 };

static PyObject *merged_keys; /* the exception class MergedKeys */

/* Raise the error for malformed bytes, unless another error is set already. Returns NULL. */
static PyObject *damaged(void)
{
    return PyErr_Occurred() ? NULL : PyErr_Format(PyExc_ValueError, "the heap is damaged");
}

/* Read the head of an array and its first item, which is the number of a layout. Returns that layout, or NULL
 * without an exception if the bytes are malformed. `count` receives the number of items that follow. */
static const struct layout *read_layout(struct graph_reader *self, uint8_t head, uint64_t *count)
{
    uint64_t number;
    if (!next_array(&self->bytes, head, count) || !*count)
        return NULL;
    const uint8_t *first = next(&self->bytes, 1);
    if (!first || !next_int(&self->bytes, *first, &number) || number >= self->layouts_count)
        return NULL;
    --*count;
    return *count >= (uint64_t)self->layouts[number].count ? &self->layouts[number] : NULL;
}

/* Values */

static PyObject *read_part(struct graph_reader *self);

static PyObject *read_tuple(struct graph_reader *self, size_t count)
{
    PyObject *new_tuple = PyTuple_New((Py_ssize_t)count);
    for (size_t at = 0; new_tuple && at < count; at++) {
        PyObject *new_item = read_part(self);
        if (new_item)
            PyTuple_SET_ITEM(new_tuple, (Py_ssize_t)at, new_item);
        else
            Py_CLEAR(new_tuple);
    }
    return new_tuple;
}

/* Give an object the defaults of the fields that its class has gained since it was written. */
static int set_new_fields(const struct layout *layout, PyObject *object)
{
    Py_ssize_t first = layout->shape->count - Py_SIZE(layout->defaults);
    for (Py_ssize_t at = 0; at < Py_SIZE(layout->defaults); at++) {
        PyObject *new_value = PyObject_CallNoArgs(PyTuple_GET_ITEM(layout->defaults, at));
        if (!new_value || !set_field(object, &layout->shape->parts[first + at], new_value))
            return 0;
    }
    return 1;
}

/* Read an object's stored attributes. The layout's function gets them if there is one. Otherwise they are set
 * directly, except for those that the class has dropped. */
static int read_attributes(struct graph_reader *self, const struct layout *layout, PyObject *object)
{
    if (layout->function) {
        PyObject *new_values = read_tuple(self, (size_t)layout->count);
        PyObject *new_none = new_values ? PyObject_CallFunctionObjArgs(layout->function, object, new_values, NULL) : NULL;
        Py_XDECREF(new_values);
        Py_XDECREF(new_none);
        return new_none != NULL;
    }
    Py_ssize_t kept = 0;
    for (Py_ssize_t at = 0; at < layout->count; at++) {
        PyObject *new_value = read_part(self);
        if (new_value && layout->is_dropped && layout->is_dropped[at]) {
            Py_DECREF(new_value);
            continue;
        }
        if (!new_value || !set_field(object, &layout->shape->parts[kept], new_value))
            return 0;
        kept++;
    }
    return !layout->defaults || set_new_fields(layout, object);
}

/* Read a frozenset. If it holds an entry, and entries may not be hashed yet, this returns None in its place, and
 * records the need. */
static PyObject *read_frozenset(struct graph_reader *self, size_t count)
{
    /* The reader counts the references that it reads, so the count shows whether a member holds an entry. */
    size_t references_before = self->references;
    PyObject *new_members = read_tuple(self, count);
    if (!new_members)
        return NULL;
    int has_entries = self->references > references_before;
    int may_hash = self->frozensets != NULL; /* pass 3 creates that list */
    if (has_entries && !may_hash) {
        self->needs |= FROZENSETS;
        Py_SETREF(new_members, Py_NewRef(Py_None));
        return new_members;
    }
    Py_SETREF(new_members, PyFrozenSet_New(new_members));
    if (new_members && has_entries && PyList_Append(self->frozensets, new_members) < 0)
        Py_CLEAR(new_members);
    if (new_members && (size_t)PySet_GET_SIZE(new_members) != count) {
        PyErr_SetString(merged_keys, "two members of a frozenset have become equal");
        Py_CLEAR(new_members);
    }
    return new_members;
}

/* Read a value without identity, which is written where it occurs: a frozenset, a frozen record, a tuple or a leaf. */
static PyObject *read_inline_value(struct graph_reader *self, const struct layout *layout, size_t count)
{
    if (layout->kind == A_FROZENSET)
        return read_frozenset(self, count);
    if (layout->kind == A_VALUE && count == (size_t)layout->count) {
        PyObject *new_value = new_empty(layout->class);
        if (new_value && !read_attributes(self, layout, new_value))
            Py_CLEAR(new_value);
        return new_value;
    }
    if (layout->kind != A_TUPLE && (layout->kind != A_LEAF || count != 1))
        return damaged();
    PyObject *new_parts = layout->kind == A_TUPLE ? read_tuple(self, count) : read_part(self);
    if (new_parts && layout->function)
        Py_SETREF(new_parts, PyObject_CallOneArg(layout->function, new_parts));
    return new_parts;
}

/* Read the number of an entry, and return a new reference to its object. */
static PyObject *read_reference(struct graph_reader *self)
{
    uint64_t type, number;
    if (!next_number(&self->bytes, 1, &type) || !next_number(&self->bytes, 4, &number))
        return NULL;
    self->references++;
    return type == REFERENCE_TYPE && number < (uint64_t)Py_SIZE(self->objects) ? Py_NewRef(PyList_GET_ITEM(self->objects, number)) : NULL;
}

static PyObject *read_any_float(struct graph_reader *self)
{
    uint64_t bits;
    double number;
    if (!next_number(&self->bytes, 8, &bits))
        return NULL;
    memcpy(&number, &bits, sizeof number);
    return PyFloat_FromDouble(number);
}

static PyObject *read_array(struct graph_reader *self, uint8_t head)
{
    uint64_t count;
    const struct layout *layout = read_layout(self, head, &count);
    if (!layout || Py_EnterRecursiveCall(" while reading a heap"))
        return NULL;
    PyObject *new_value = read_inline_value(self, layout, (size_t)count);
    Py_LeaveRecursiveCall();
    return new_value;
}

/* Read the value whose first msgpack byte is `head`. */
static PyObject *read_after(struct graph_reader *self, uint8_t head)
{
    if (head == REFERENCE_HEAD)
        return read_reference(self);
    if (head == 0xc0) /* nil */
        return Py_NewRef(Py_None);
    if (head == 0xc2 || head == 0xc3) /* false, true */
        return PyBool_FromLong(head == 0xc3);
    if (head == 0xcb) /* float 64 */
        return read_any_float(self);
    if (head >> 5 == 5 || (head >= 0xd9 && head <= 0xdb)) /* fixstr, str 8 to str 32 */
        return read_str(&self->bytes, head);
    if (head >= 0xc4 && head <= 0xc6) /* bin 8 to bin 32 */
        return read_bytes(&self->bytes, head);
    if (head >> 4 == 9 || head == 0xdc || head == 0xdd) /* fixarray, array 16, array 32 */
        return read_array(self, head);
    return read_int(&self->bytes, head);
}

static PyObject *read_part(struct graph_reader *self)
{
    const uint8_t *head = next(&self->bytes, 1);
    PyObject *new_value = head ? read_after(self, *head) : NULL;
    return new_value ? new_value : damaged();
}

/* Entries */

static int refuse_merged(PyObject *container)
{
    PyErr_Format(merged_keys, "two keys of a %s have become equal", Py_TYPE(container)->tp_name);
    return 0;
}

/* Fill a dict or a Table with `count` keys and values. Unless `may_hash` is set, it stops inserting at the first key
 * that holds an entry, and records the need. Pass 3 then fills the whole mapping again, which keeps the order of its
 * keys. */
static int read_keys_and_values(struct graph_reader *self, PyObject *mapping, size_t count, int may_hash)
{
    int is_dict = PyDict_Check(mapping), done = 1;
    if (is_dict)
        PyDict_Clear(mapping);
    for (size_t at = 0; done && at < count; at++) {
        size_t references_before = self->references;
        PyObject *new_key = read_part(self);
        int key_holds_entry = self->references > references_before;
        if (key_holds_entry && !may_hash)
            self->needs |= KEYS;
        PyObject *new_value = new_key ? read_part(self) : NULL;
        done = new_value != NULL;
        if (done && !(self->needs & KEYS))
            done = (is_dict ? PyDict_SetItem(mapping, new_key, new_value) : PyObject_SetItem(mapping, new_key, new_value)) == 0;
        Py_XDECREF(new_key);
        Py_XDECREF(new_value);
    }
    if (!done)
        return 0;
    /* A dict that has got all of its keys, and yet has fewer than were stored, has merged two of them. */
    int has_all_keys = !(self->needs & KEYS);
    if (is_dict && has_all_keys && (size_t)PyDict_GET_SIZE(mapping) != count)
        return refuse_merged(mapping);
    return 1;
}

/* Fill a set from a list. An undeclared set also keeps the list's order. */
static int add_members(const struct layout *layout, PyObject *set, PyObject *members)
{
    for (Py_ssize_t at = 0; at < Py_SIZE(members); at++)
        if (PySet_Add(set, PyList_GET_ITEM(members, at)) < 0)
            return 0;
    if (PySet_GET_SIZE(set) != Py_SIZE(members))
        return refuse_merged(set);
    return !layout->shape || start_order(layout->shape, set, members);
}

/* Fill a list, a deque or a set with `count` items. See `read_keys_and_values` for `may_hash`. */
static int read_items(struct graph_reader *self, const struct layout *layout, PyObject *container, size_t count, int may_hash)
{
    size_t references_before = self->references;
    /* A list is filled directly. The items of a deque or a set are first collected in a new list. */
    PyObject *new_items = layout->kind == A_LIST ? Py_NewRef(container) : PyList_New(0);
    int done = new_items && PyList_Clear(new_items) == 0;
    for (size_t at = 0; done && at < count; at++) {
        PyObject *new_item = read_part(self);
        done = new_item && PyList_Append(new_items, new_item) == 0;
        Py_XDECREF(new_item);
    }
    if (done && layout->kind == A_DEQUE) {
        PyObject *new_none = PyObject_CallMethod(container, "extend", "(O)", new_items);
        done = new_none != NULL;
        Py_XDECREF(new_none);
    } else if (done && layout->kind != A_LIST) {
        int members_hold_entry = self->references > references_before;
        if (members_hold_entry && !may_hash)
            self->needs |= KEYS;
        else
            done = add_members(layout, container, new_items);
    }
    Py_XDECREF(new_items);
    return done;
}

/* Give an entry its attributes, and then its keys and values or its items. A function needs nothing, since pass 1 has
 * made it whole. Nor does a __dict__, which has no `start`, since it is filled as its object's attributes.
 *
 * An entry that has needs is filled more than once. That is safe for a deque too, since its layout's function
 * empties it. */
int fill_entry(struct graph_reader *self, size_t number, int may_hash)
{
    struct entry *entry = &self->entries[number];
    const struct layout *layout = &self->layouts[entry->layout];
    if (layout->kind == A_FUNCTION || !entry->start)
        return 1;
    PyObject *object = PyList_GET_ITEM(self->objects, (Py_ssize_t)number);
    size_t count = entry->count - (size_t)layout->count;
    self->bytes.at = entry->start;
    self->needs = NOTHING;
    int done = read_attributes(self, layout, object);
    if (done && (PyDict_Check(object) || layout->kind == A_TABLE))
        done = read_keys_and_values(self, object, count / 2, may_hash);
    else if (done && layout->kind != AN_OBJECT)
        done = read_items(self, layout, object, count, may_hash);
    else if (done && count)
        done = damaged() != NULL;
    entry->needs |= self->needs;
    return done;
}

/* Record the layout of the next entry and where its parts begin, and skip those parts. The kinds before AN_OBJECT have
 * no identity, and so cannot be entries. */
int locate_entry(struct graph_reader *self, size_t number)
{
    uint64_t count;
    const uint8_t *head = next(&self->bytes, 1);
    const struct layout *layout = head ? read_layout(self, *head, &count) : NULL;
    if (!layout || layout->kind < AN_OBJECT)
        return damaged() != NULL;
    self->entries[number] = (struct entry){self->bytes.at, (uint32_t)(layout - self->layouts), (uint32_t)count, NOTHING, 0};
    for (uint64_t at = 0; at < count; at++)
        if (!skip_value(&self->bytes))
            return damaged() != NULL;
    return 1;
}

/* Create the empty object for an entry. A function or a buffer cannot be filled later, so it is made from its stored
 * part at once. */
static PyObject *new_object_for(struct graph_reader *self, const struct entry *entry)
{
    const struct layout *layout = &self->layouts[entry->layout];
    if (layout->kind != A_FUNCTION)
        return layout->kind == AN_OBJECT ? new_empty(layout->class) : PyObject_CallNoArgs((PyObject *)layout->class);
    if (entry->count != 1 || !layout->function)
        return damaged();
    self->bytes.at = entry->start;
    PyObject *new_name = read_part(self);
    PyObject *new_function = new_name ? PyObject_CallOneArg(layout->function, new_name) : NULL;
    Py_XDECREF(new_name);
    return new_function;
}

int make_empty(struct graph_reader *self, size_t number)
{
    if (!locate_entry(self, number))
        return 0;
    PyObject *new_object = new_object_for(self, &self->entries[number]);
    int done = new_object && PyList_Append(self->objects, new_object) == 0;
    Py_XDECREF(new_object);
    return done;
}

/* Run one round of filling the entries that hold postponed frozensets. It goes backward, since later entries lie
 * deeper in the graph, and the hashes of earlier ones may depend on them. Returns 1 if all members are found under
 * their hashes, 0 if another round is needed, and -1 with an exception. In the last round, a failure is final. */
static int make_frozensets(struct graph_reader *self, size_t count, int is_last)
{
    int are_right = PyList_Clear(self->frozensets) == 0;
    for (size_t at = count; at-- > 0;) {
        if (!(self->entries[at].needs & FROZENSETS))
            continue;
        if (fill_entry(self, at, 0))
            continue;
        /* A member's `__hash__` may have raised because it has read a frozenset that is still None. */
        if (is_last || !ignore_wrong_value())
            return -1;
        are_right = 0;
    }
    for (Py_ssize_t at = 0; are_right && at < Py_SIZE(self->frozensets); at++)
        are_right = !misplaced_key(PyList_GET_ITEM(self->frozensets, at));
    if (!are_right && is_last && !PyErr_Occurred())
        PyErr_SetString(PyExc_ValueError, "the hash of a frozenset's member depends on that set");
    return PyErr_Occurred() ? -1 : are_right;
}

/* Empty a dict or a set by the method of its built-in base, so that no override of the app runs. A failure leaves an
 * exception set. */
static void clear_container(PyObject *container)
{
    PyTypeObject *base = &PySet_Type;
    if (PyODict_Check(container))
        base = &PyODict_Type;
    else if (PyDict_Check(container))
        base = &PyDict_Type;
    Py_XDECREF(PyObject_CallMethod((PyObject *)base, "clear", "O", container));
}

/* Fill the dicts and sets whose keys were postponed. A key's hash may read another container that is filled here, so
 * a container whose keys turn out to be misplaced is emptied and filled again in the next round. For the same reason,
 * an exception is final only in the last round. Keys that are still misplaced then are left for the caller to judge. */
static int fill_keys(struct graph_reader *self, size_t count)
{
    int is_right = 0;
    for (int round = 1; !is_right && round <= ROUNDS_MAX; round++) {
        /* A round succeeds if it has nothing to fill. The first round fills every container, so it never does. */
        is_right = round > 1;
        for (size_t at = count; at-- > 0;) {
            struct entry *entry = &self->entries[at];
            PyObject *object = PyList_GET_ITEM(self->objects, (Py_ssize_t)at);
            if (!(entry->needs & KEYS))
                continue;
            int are_keys_found = entry->has_keys && !misplaced_key(object) && !PyErr_Occurred();
            if (are_keys_found)
                continue;
            PyErr_Clear();
            is_right = 0;
            if (round > 1)
                clear_container(object);
            entry->has_keys = !PyErr_Occurred() && fill_entry(self, at, 1);
            if (!entry->has_keys && round == ROUNDS_MAX)
                return 0;
            PyErr_Clear();
        }
    }
    self->has_misplaced_key = !is_right;
    return 1;
}

/* Run pass 3. The frozensets come first, since a key of a dict or a set may hold one. */
int meet_needs(struct graph_reader *self, size_t count)
{
    unsigned int needs = NOTHING;
    for (size_t at = 0; at < count; at++)
        needs |= self->entries[at].needs;
    if (!needs)
        return 1;
    self->frozensets = PyList_New(0);
    if (!self->frozensets)
        return 0;
    int are_frozensets_right = !(needs & FROZENSETS);
    for (int round = 1; !are_frozensets_right; round++) {
        are_frozensets_right = make_frozensets(self, count, round == ROUNDS_MAX);
        if (are_frozensets_right < 0)
            return 0;
    }
    return fill_keys(self, count);
}

static int read_serials(struct graph_reader *self, size_t count)
{
    for (size_t at = 0; at < count; at++) {
        uint64_t serial;
        const uint8_t *head = next(&self->bytes, 1);
        if (!head || !next_int(&self->bytes, *head, &serial))
            return damaged() != NULL;
        if (self->layouts[self->entries[at].layout].kind == AN_OBJECT)
            set_serial(PyList_GET_ITEM(self->objects, (Py_ssize_t)at), serial);
    }
    return 1;
}

static int read_entry_number(struct graph_reader *self, size_t count, uint64_t *number)
{
    const uint8_t *head = next(&self->bytes, 1);
    return head && next_int(&self->bytes, *head, number) && *number < count;
}

/* Make each dict that was stored as the __dict__ of an object be that __dict__ again. It is then filled with the
 * object's attributes. If a release has given the object's class slots, the dict stays a separate one.
 *
 * A link from a dict to itself marks a __dict__ that has outlived its object. That dict is watched, which tells the
 * adoption to leave its class alone.
 */
static int read_links(struct graph_reader *self, size_t count)
{
    while (self->bytes.at != self->bytes.end) {
        uint64_t holder, dict;
        if (!read_entry_number(self, count, &holder) || !read_entry_number(self, count, &dict))
            return damaged() != NULL;
        PyObject *object = PyList_GET_ITEM(self->objects, (Py_ssize_t)holder);
        if (holder == dict && PyDict_CheckExact(object)) {
            watch_dict(object, PROVISIONAL);
            continue;
        }
        if (self->layouts[self->entries[holder].layout].kind != AN_OBJECT || self->layouts[self->entries[dict].layout].kind != A_DICT)
            return damaged() != NULL;
        if (!Py_TYPE(object)->tp_dictoffset)
            continue;
        PyList_SetItem(self->objects, (Py_ssize_t)dict, Py_NewRef(attributes_of(object)));
        self->entries[dict].start = NULL;
    }
    return 1;
}

/* Run all passes over `count` entries. */
static int read_graph(struct graph_reader *self, size_t count)
{
    for (size_t at = 0; at < count; at++)
        if (!make_empty(self, at))
            return 0;
    if (self->bytes.at != self->bytes.end && !read_serials(self, count))
        return 0;
    if (!read_links(self, count))
        return 0;
    for (size_t at = 0; at < count; at++)
        if (!fill_entry(self, at, 0))
            return 0;
    return meet_needs(self, count);
}

/* Fill a layout from a `Reading` of loading.py, and check that its shape has a part for each attribute that is to be
 * set. */
static int parse_layout(PyObject *described, struct layout *layout)
{
    int kind;
    PyObject *shape;
    Py_ssize_t flags_count = 0;
    if (!PyArg_ParseTuple(described, "iO!nOO|O!y#", &kind, &PyType_Type, &layout->class, &layout->count, &shape, &layout->function,
                          &PyTuple_Type, &layout->defaults, &layout->is_dropped, &flags_count))
        return 0;
    layout->kind = (enum stored_kind)kind;
    layout->shape = Py_TYPE(shape) == shape_type ? (struct shape *)shape : NULL;
    if (layout->function == Py_None)
        layout->function = NULL;
    /* The shape needs a part for each stored attribute that is not dropped, and one for each new field. */
    Py_ssize_t parts_count = layout->count + (layout->defaults ? Py_SIZE(layout->defaults) : 0);
    if (layout->is_dropped && flags_count != layout->count)
        return damaged() != NULL;
    for (Py_ssize_t at = 0; at < flags_count; at++)
        if (layout->is_dropped[at])
            parts_count--;
    /* No shape is needed if a function takes the attributes, or if there are none. */
    int needs_shape = !layout->function && (parts_count || layout->defaults);
    if (needs_shape && (!layout->shape || layout->shape->count != parts_count))
        return damaged() != NULL;
    if (kind < 0 || kind >= KINDS_COUNT)
        return damaged() != NULL;
    return 1;
}

int start_reader(struct graph_reader *self, struct reader bytes, size_t count, PyObject *layouts)
{
    self->bytes = bytes;
    free(self->layouts);
    self->layouts_count = (size_t)Py_SIZE(layouts);
    self->layouts = calloc(self->layouts_count + 1, sizeof *self->layouts);
    struct entry *entries = self->layouts ? realloc(self->entries, count * sizeof *entries) : NULL;
    if (!entries)
        return PyErr_NoMemory() != NULL;
    self->entries = entries;
    if (!self->objects)
        self->objects = PyList_New(0);
    int done = self->objects != NULL;
    for (size_t at = 0; done && at < self->layouts_count; at++)
        done = parse_layout(PyTuple_GET_ITEM(layouts, (Py_ssize_t)at), &self->layouts[at]);
    return done;
}

void end_reader(struct graph_reader *self)
{
    free(self->layouts);
    free(self->entries);
    Py_XDECREF(self->objects);
    Py_XDECREF(self->frozensets);
    *self = (struct graph_reader){0};
}

static PyObject *read_graph_from_python(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    Py_buffer body;
    PyObject *layouts;
    Py_ssize_t count;
    if (!PyArg_ParseTuple(arguments, "y*nO!", &body, &count, &PyTuple_Type, &layouts))
        return NULL;
    struct graph_reader self = {0};
    struct reader bytes = {body.buf, (uint8_t *)body.buf + body.len};
    int done = (count > 0 && count <= body.len) || damaged();
    done = done && start_reader(&self, bytes, (size_t)count, layouts);
    /* Filling these new objects is no write of the running command, so it must not reach the undo log. */
    struct undo_log *log = active_log;
    active_log = NULL;
    done = done && read_graph(&self, (size_t)count);
    active_log = log;
    PyObject *new_actor = done ? Py_NewRef(PyList_GET_ITEM(self.objects, 0)) : NULL;
    end_reader(&self);
    PyBuffer_Release(&body);
    return new_actor;
}

int add_graph_reader(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"read_graph", read_graph_from_python, METH_VARARGS, "(bytes of entries, their count, layouts): the actor, which is not yet tracked."},
        {NULL, NULL, 0, NULL},
    };
    merged_keys = PyErr_NewExceptionWithDoc("leftfold.actors._native.MergedKeys", "Two stored keys or members have become equal.",
                                            PyExc_ValueError, NULL);
    return merged_keys && PyModule_AddObjectRef(module, "MergedKeys", merged_keys) == 0 && PyModule_AddFunctions(module, functions) == 0;
}
