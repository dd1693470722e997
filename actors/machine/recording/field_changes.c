/* Compares the fields of actors with what was last recorded, for the console's index.
 *
 * The console shows how each field has changed over time. After a step of a replay, this file encodes each field of
 * the given actors, and compares the bytes with the last ones. Each difference becomes a row of the list CHANGES. A
 * field that has once been larger than BYTES_MAX is not encoded again.
 *
 * tools/console/field_changes.py owns the data and describes it. Replicas never run this code.
 *
 * A field's recorded value is its encoded bytes, or empty bytes if the actor or the field is missing, or None if it
 * is large. Two made-up fields are recorded like the real ones. EXISTS says whether the actor exists. TOUCHED gets a
 * row if no field is known to have changed, but the step has reached the actor or the actor has a large field. The
 * lists are flat: a row of CHANGES is four items (actor, field, step, value), and a row of TOUCHES is two (step,
 * actor).
 */
#include "recording.h"

#include "msgpack_writer.h"

/* The items of the tuple `Recording` in field_changes.py, and their number. */
enum { TYPES, ADD_TYPE, KNOWN, ADD_ACTOR, FINGERPRINT, TOUCHES, CHANGES, BYTES_MAX, EXISTS, TOUCHED, ITEMS };

struct comparison {
    PyObject *items[ITEMS], *step;
    Py_ssize_t bytes_max;
    PyObject *id, *last; /* the actor's id, and the dict of its last recorded bytes by field */
    int has_changed, has_large_field;
};

/* Append a row for the current actor to CHANGES. This steals the value, which is NULL if making it has failed. */
static int add_change(struct comparison *self, PyObject *name, PyObject *new_value)
{
    PyObject *changes = self->items[CHANGES];
    int done = new_value && PyList_Append(changes, self->id) == 0 && PyList_Append(changes, name) == 0 &&
               PyList_Append(changes, self->step) == 0 && PyList_Append(changes, new_value) == 0;
    Py_XDECREF(new_value);
    return done;
}

/* Record a change if a field's current bytes differ from `previous`. That is its last bytes, or None if the field was
 * large, or NULL if it had none. */
static int compare(struct comparison *self, PyObject *name, PyObject *previous, const void *current, Py_ssize_t length)
{
    int is_still_missing = !previous && !length;
    int has_same_bytes = previous && PyBytes_Check(previous) && Py_SIZE(previous) == length &&
                         memcmp(PyBytes_AsString(previous), current, (size_t)length) == 0;
    if (is_still_missing || has_same_bytes)
        return 1;
    self->has_changed = 1;
    if (length > self->bytes_max)
        return PyDict_SetItem(self->last, name, Py_None) == 0 && add_change(self, name, Py_NewRef(Py_None));
    PyObject *new_bytes = bytes_from(current, (size_t)length);
    int done = new_bytes && PyDict_SetItem(self->last, name, new_bytes) == 0 &&
               add_change(self, name, PyByteArray_FromStringAndSize(current, length));
    Py_XDECREF(new_bytes);
    return done;
}

/* Encode a field's value and compare it. If it cannot be encoded, its fingerprint stands for it. */
static int compare_value(struct comparison *self, PyObject *name, PyObject *previous, PyObject *value, PyObject *encode)
{
    uint8_t text[CODEC_TEXT_BYTES], *end = text;
    if (write_value(&end, text + sizeof text, value))
        return compare(self, name, previous, text, end - text);
    PyObject *new_bytes = PyObject_Vectorcall(encode, &value, 1, NULL);
    if (!new_bytes && PyErr_ExceptionMatches(PyExc_Exception)) {
        PyErr_Clear();
        new_bytes = PyObject_Vectorcall(self->items[FINGERPRINT], &value, 1, NULL);
    }
    Py_ssize_t length;
    const uint8_t *current = new_bytes ? bytes_of(new_bytes, &length) : NULL;
    int done = current && compare(self, name, previous, current, length);
    Py_XDECREF(new_bytes);
    return done;
}

/* Compare one field. `instance` is None if the actor does not exist. */
static int compare_field(struct comparison *self, PyObject *instance, PyObject *name, PyObject *encode)
{
    PyObject *new_value = instance == Py_None ? NULL : PyObject_GetAttr(instance, name);
    if (!new_value && instance != Py_None && !PyErr_ExceptionMatches(PyExc_AttributeError))
        return 0;
    if (!new_value)
        PyErr_Clear();
    PyObject *previous = PyDict_GetItem(self->last, name);
    int was_large = previous == Py_None;
    self->has_large_field |= was_large;
    int done = 1;
    if (!new_value) /* a missing field is compared as empty bytes */
        done = compare(self, name, previous, "", 0);
    else if (!was_large)
        done = compare_value(self, name, previous, new_value, encode);
    Py_XDECREF(new_value);
    return done;
}

/* Return a new reference to `dict[key]`, or else to the result of `add(key)`. */
static PyObject *get_or_add(PyObject *dict, PyObject *add, PyObject *key)
{
    PyObject *value = PyDict_GetItem(dict, key);
    return value ? Py_NewRef(value) : PyObject_Vectorcall(add, &key, 1, NULL);
}

/* Compare all fields of the actor (type id, key). `type` is a tuple of the function that gets an instance by its
 * key, the names of the fields, and their encoder. */
static int compare_actor(struct comparison *self, PyObject *actor, PyObject *type, int is_touched)
{
    PyObject *key = PyTuple_GetItem(actor, 1), *get = PyTuple_GetItem(type, 0), *names = PyTuple_GetItem(type, 1);
    PyObject *encode = PyTuple_GetItem(type, 2), *exists = self->items[EXISTS], *touches = self->items[TOUCHES];
    PyObject *new_known = key && encode ? get_or_add(self->items[KNOWN], self->items[ADD_ACTOR], actor) : NULL;
    /* KNOWN maps each actor to its id and the dict of its last recorded bytes. */
    int done = new_known && (self->id = PyTuple_GetItem(new_known, 0)) && (self->last = PyTuple_GetItem(new_known, 1));
    PyObject *new_instance = done ? PyObject_Vectorcall(get, &key, 1, NULL) : NULL;
    self->has_changed = self->has_large_field = 0;
    /* The value of EXISTS is msgpack's `true`, one byte, if the actor exists. Otherwise the length is 0. */
    done = new_instance && compare(self, exists, PyDict_GetItem(self->last, exists), "\xc3", new_instance != Py_None);
    for (Py_ssize_t at = 0; done && at < PyTuple_Size(names); at++)
        done = compare_field(self, new_instance, PyTuple_GetItem(names, at), encode);
    int may_have_changed = self->has_changed || self->has_large_field || is_touched;
    if (done && may_have_changed) {
        if (!self->has_changed)
            done = add_change(self, self->items[TOUCHED], PyByteArray_FromStringAndSize("", 0));
        done = done && PyList_Append(touches, self->step) == 0 && PyList_Append(touches, self->id) == 0;
    }
    Py_XDECREF(new_instance);
    Py_XDECREF(new_known);
    return done && !PyErr_Occurred();
}

static PyObject *compare_actors(PyObject *module, PyObject *const *arguments, Py_ssize_t count)
{
    (void)module;
    if (count != 4 || !PyTuple_Check(arguments[0]) || PyTuple_Size(arguments[0]) != ITEMS)
        return PyErr_Format(PyExc_TypeError, "the arguments are a Recording, actors, a step and a flag");
    struct comparison self = {.step = arguments[2]};
    int is_touched = arguments[3] == Py_True;
    for (Py_ssize_t at = 0; at < ITEMS; at++)
        self.items[at] = PyTuple_GetItem(arguments[0], at);
    self.bytes_max = PyLong_AsSsize_t(self.items[BYTES_MAX]);
    PyObject *new_actors = PyErr_Occurred() ? NULL : PyObject_GetIter(arguments[1]), *new_actor;
    int done = new_actors != NULL;
    while (done && (new_actor = PyIter_Next(new_actors))) {
        PyObject *type_id = PyTuple_GetItem(new_actor, 0);
        PyObject *new_type = type_id ? get_or_add(self.items[TYPES], self.items[ADD_TYPE], type_id) : NULL;
        done = new_type && (new_type == Py_None || compare_actor(&self, new_actor, new_type, is_touched));
        Py_XDECREF(new_type);
        Py_DECREF(new_actor);
    }
    Py_XDECREF(new_actors);
    return PyErr_Occurred() ? NULL : Py_NewRef(Py_None);
}

int add_field_changes(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"compare_actors", (PyCFunction)(void (*)(void))compare_actors, METH_FASTCALL,
         "(recording, actors, step, whether the step has reached them): record the fields that have changed."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
