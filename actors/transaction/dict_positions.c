/* Puts a deleted key back at the position that it has left, so that undoing a deletion takes O(1).
 *
 * A CPython dict has two arrays. The *entries* hold the keys and values in the order of their insertion. The *slots*
 * are the hash table, and hold positions in the first array. A deletion leaves a hole among the entries, which stays
 * until the dict grows and is compacted.
 *
 * To undo a deletion, tracked_dict.c inserts the key again, which makes it the newest entry. This file then moves
 * that entry into the hole, and corrects its slot. No public API can do that, so this file reads CPython's private
 * layout (type_object.h).
 *
 * Each function may give up, as when the dict has been compacted. tracked_dict.c then fills the dict again from its
 * key order.
 *
 * The same layout lets the stand-in of an OrderedDict find its first key, and move a key to the end, in constant time.
 */
#include "graph.h"
#include "type_object.h"

/* The first three are DKIX_EMPTY, PERTURB_SHIFT and DICT_KEYS_GENERAL of CPython's dict. `first_position` notes the
 * number of leading holes once it has had to pass NOTED_HOLES_MIN of them. */
enum { EMPTY_SLOT = -1, PERTURB_SHIFT = 5, GENERAL_KEYS = 0, NOTED_HOLES_MIN = 64 };

/* The key and the value of an entry. The hash precedes them, except in a dict whose keys are all strings. */
struct entry {
    PyObject *key, *value;
};

static struct dict_keys *keys_of(PyObject *dict) { return (struct dict_keys *)((PyDictObject *)dict)->ma_keys; }

/* Return whether a dict has its own entries. The __dict__ of an object may share its keys with other instances
 * instead. */
static int owns_keys(PyObject *dict) { return !((PyDictObject *)dict)->ma_values; }

static size_t hash_bytes(const struct dict_keys *keys) { return keys->kind == GENERAL_KEYS ? sizeof(Py_hash_t) : 0; }

static struct entry *entry_at(struct dict_keys *keys, Py_ssize_t position)
{
    char *entries = keys->slots + ((size_t)1 << keys->log2_slots_bytes);
    return (struct entry *)(entries + (size_t)position * (hash_bytes(keys) + sizeof(struct entry)) + hash_bytes(keys));
}

static Py_hash_t hash_in(const struct dict_keys *keys, const struct entry *entry)
{
    return hash_bytes(keys) ? ((const Py_hash_t *)entry)[-1] : PyObject_Hash(entry->key);
}

/* Return the position that a slot holds, which is negative if it has none. A slot has 1, 2, 4 or 8 bytes, depending
 * on the dict's size. */
static Py_ssize_t read_slot(const struct dict_keys *keys, size_t slot)
{
    switch (keys->log2_slots_bytes - keys->log2_slots) {
    case 0:
        return ((const int8_t *)keys->slots)[slot];
    case 1:
        return ((const int16_t *)keys->slots)[slot];
    case 2:
        return ((const int32_t *)keys->slots)[slot];
    default:
        return (Py_ssize_t)((const int64_t *)keys->slots)[slot];
    }
}

static void write_slot(struct dict_keys *keys, size_t slot, Py_ssize_t position)
{
    switch (keys->log2_slots_bytes - keys->log2_slots) {
    case 0:
        ((int8_t *)keys->slots)[slot] = (int8_t)position;
        break;
    case 1:
        ((int16_t *)keys->slots)[slot] = (int16_t)position;
        break;
    case 2:
        ((int32_t *)keys->slots)[slot] = (int32_t)position;
        break;
    default:
        ((int64_t *)keys->slots)[slot] = position;
    }
}

/* The slots that a lookup tries, in CPython's order. */
struct probing {
    size_t slot, perturbation, mask;
};

static struct probing first_slot(const struct dict_keys *keys, Py_hash_t hash)
{
    size_t mask = ((size_t)1 << keys->log2_slots) - 1;
    return (struct probing){(size_t)hash & mask, (size_t)hash, mask};
}

static void next_slot(struct probing *probing)
{
    probing->perturbation >>= PERTURB_SHIFT;
    probing->slot = (probing->slot * 5 + probing->perturbation + 1) & probing->mask;
}

/* This compares no keys, since that could run code which changes the dict. It finds the identical key, or else the
 * only entry with this hash and this value. */
Py_ssize_t position_of(PyObject *dict, PyObject *key, Py_hash_t hash, PyObject *value, PyObject **stored)
{
    struct dict_keys *keys = keys_of(dict);
    Py_ssize_t found = -1, matches = 0; /* the position of the last matching entry, and how many have matched */
    if (!owns_keys(dict))
        return -1;
    for (struct probing probing = first_slot(keys, hash); read_slot(keys, probing.slot) != EMPTY_SLOT; next_slot(&probing)) {
        Py_ssize_t position = read_slot(keys, probing.slot);
        const struct entry *entry = position >= 0 ? entry_at(keys, position) : NULL;
        if (!entry || position == found || entry->value != value || hash_in(keys, entry) != hash)
            continue;
        found = position;
        *stored = entry->key;
        if (entry->key == key)
            return position;
        matches++;
    }
    return matches == 1 ? found : -1;
}

/* The leading holes
 *
 * A cache evicts the first key of an OrderedDict again and again. Each eviction leaves a hole at the start of the
 * entries, and each search for the first key would have to pass all those holes. So a subclass of dict that an actor
 * holds may remember how many there are. That number is kept, in a tuple of one item, as the dict's *note*: an object
 * that owners.h attaches to it.
 *
 * A compaction removes the holes, which makes the note wrong. But it also puts a key into the first position. So the
 * note is right for as long as the first position has stayed a hole, and has to be dropped before a deletion makes
 * that position a hole again (`note_key_deletion`). */

static int may_note_holes(PyObject *dict) { return !PyDict_CheckExact(dict) && !is_tracked(dict) && is_actors(owner_number(dict)); }

static int begins_with_hole(PyObject *dict) { return keys_of(dict)->entries_count && !entry_at(keys_of(dict), 0)->key; }

static void forget_leading_holes(PyObject *dict)
{
    PyObject *note = may_note_holes(dict) ? note_of(dict) : NULL;
    if (note && PyTuple_CheckExact(note))
        set_note(dict, NULL);
}

void note_key_deletion(PyObject *dict)
{
    if (owns_keys(dict) && !begins_with_hole(dict))
        forget_leading_holes(dict);
}

/* Return the position at which a forward iterator can begin, which is that of the first key if the dict may note its
 * holes, and otherwise 0. */
Py_ssize_t first_position(PyObject *dict)
{
    if (!may_note_holes(dict) || !owns_keys(dict) || !begins_with_hole(dict))
        return 0;
    PyObject *note = note_of(dict);
    if (note && !PyTuple_CheckExact(note)) /* it is the dict's hash (stored_keys.c) */
        return 0;
    Py_ssize_t noted = note ? PyLong_AsSsize_t(PyTuple_GET_ITEM(note, 0)) : 0;
    Py_ssize_t position = noted;
    PyDict_Next(dict, &position, NULL, NULL);
    position--; /* PyDict_Next leaves it one past the key that it has found */
    PyObject *new_note = position - noted >= NOTED_HOLES_MIN ? Py_BuildValue("(n)", position) : NULL;
    if (new_note)
        set_note(dict, new_note);
    PyErr_Clear(); /* without a note, the next search only takes longer */
    return position;
}

Py_ssize_t last_position(PyObject *dict) { return (owns_keys(dict) ? keys_of(dict)->entries_count : PyDict_GET_SIZE(dict)) - 1; }

/* Rollbacks */

/* Move the newest entry into a hole, and point its slot there. Returns 0 without an exception if it cannot. */
int move_newest_to(PyObject *dict, Py_ssize_t hole)
{
    struct dict_keys *keys = keys_of(dict);
    Py_ssize_t newest = keys->entries_count - 1;
    if (!owns_keys(dict) || hole < 0 || hole >= newest || entry_at(keys, hole)->key || !entry_at(keys, newest)->key)
        return 0;
    struct probing probing = first_slot(keys, hash_in(keys, entry_at(keys, newest)));
    for (; read_slot(keys, probing.slot) != newest; next_slot(&probing))
        if (read_slot(keys, probing.slot) == EMPTY_SLOT)
            return 0;
    char *from = (char *)entry_at(keys, newest) - hash_bytes(keys);
    size_t bytes = hash_bytes(keys) + sizeof(struct entry);
    memcpy((char *)entry_at(keys, hole) - hash_bytes(keys), from, bytes);
    memset(from, 0, bytes);
    write_slot(keys, probing.slot, hole);
    forget_leading_holes(dict);
    keys->entries_count = newest; /* as in `popitem` */
    keys->version = 0;            /* this invalidates the positions that the interpreter has cached */
    return 1;
}

/* Give back the position of the newest entry, which an undo has just deleted. The entry before it is then the newest
 * again, as `move_newest_to` expects. */
void drop_final_hole(PyObject *dict)
{
    struct dict_keys *keys = keys_of(dict);
    if (owns_keys(dict) && keys->entries_count && !entry_at(keys, keys->entries_count - 1)->key)
        keys->entries_count--;
    forget_leading_holes(dict);
}

/* For Python */

/* Return the position of a member in the dict that keeps a set's order, whose values are all None. */
static PyObject *position_from_python(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *dict, *key, *stored;
    if (!PyArg_ParseTuple(arguments, "O!O", &PyDict_Type, &dict, &key))
        return NULL;
    Py_hash_t hash = PyObject_Hash(key);
    if (hash == -1)
        return NULL;
    Py_ssize_t position = position_of(dict, key, hash, Py_None, &stored);
    if (position >= 0)
        return PyLong_FromSsize_t(position);
    /* The stored key is only equal to this one, and shares its hash with another key, so it takes a scan. */
    PyObject *new_keys = PyDict_Keys(dict);
    Py_ssize_t rank = new_keys ? PySequence_Index(new_keys, key) : -1;
    Py_XDECREF(new_keys);
    /* `rank` is the key's index among the keys. Step over that many keys and the key itself, to find its position. */
    for (position = 0; rank >= 0 && PyDict_Next(dict, &position, NULL, NULL);)
        rank--;
    return PyErr_Occurred() ? NULL : PyLong_FromSsize_t(position - 1);
}

/* Serve `move_to_end` for the stand-in of an OrderedDict. Returns False if the caller has to move the key itself. */
static PyObject *move_to_end(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 2 || !PyDict_Check(arguments[0]))
        return PyErr_Format(PyExc_TypeError, "it takes a dict and a key");
    if (!active_log || !active_log->follows_builtins)
        Py_RETURN_FALSE;
    PyObject *dict = arguments[0], *key = arguments[1], *stored;
    Py_hash_t hash = PyObject_Hash(key);
    PyObject *value = hash == -1 ? NULL : PyDict_GetItemWithError(dict, key);
    Py_ssize_t position = value ? position_of(dict, key, hash, value, &stored) : -1;
    if (position < 0)
        return PyErr_Occurred() ? NULL : Py_NewRef(Py_False);
    position++;
    if (!PyDict_Next(dict, &position, NULL, NULL)) /* it is the last already, and a running loop must not fail */
        Py_RETURN_TRUE;
    Py_INCREF(stored);
    int done = move_key_to_end(dict, stored, stored);
    Py_DECREF(stored);
    return done ? Py_NewRef(Py_True) : NULL;
}

int add_dict_positions(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"position_in_order", position_from_python, METH_VARARGS, "(order of a stored set, member): a number that sorts members as it does."},
        {"move_to_end", (PyCFunction)(void (*)(void))move_to_end, METH_FASTCALL, "(watched dict, key): False if Python has to move the key."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0;
}
