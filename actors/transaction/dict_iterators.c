/* Lets a loop over a dict continue after a rollback to a savepoint:
 *
 *     for id in self.orders:
 *         try: return self.fill(id)    # deletes the order, and then raises
 *         except Rejected: continue
 *
 * The rollback restores the keys and their order, but not their positions in the dict's memory, and a position is all
 * that an iterator stores. Positions also differ between replicas, since a snapshot does not hold them. So each
 * iterator is moved to the key at which it stood. The garbage collector finds the iterators; a replica freezes its
 * older objects, so that search visits few.
 */
#include "tracked.h"
#include "type_object.h"

/* Return 1 for the class of a forward dict iterator, -1 for a backward one, and 0 for any other class. */
static int direction_of(PyTypeObject *type)
{
    if (type == &PyDictIterKey_Type || type == &PyDictIterValue_Type || type == &PyDictIterItem_Type)
        return 1;
    if (type == &PyDictRevIterKey_Type || type == &PyDictRevIterValue_Type || type == &PyDictRevIterItem_Type)
        return -1;
    return 0;
}

/* Move an iterator to the key at which it stood. It knows how many keys remain, which tells how many lie before it. */
static void resume(struct dict_iterator *iterator, int direction)
{
    if (iterator->size != PyDict_Size(iterator->dict)) /* its next step raises, on every replica */
        return;
    Py_ssize_t keys_before = direction > 0 ? iterator->size - iterator->remaining : iterator->remaining;
    Py_ssize_t position = 0;
    for (Py_ssize_t passed = 0; passed < keys_before; passed++)
        PyDict_Next(iterator->dict, &position, NULL, NULL);
    /* `position` is now just past those keys. A backward iterator gives the last of them next. */
    iterator->position = direction > 0 ? position : position - 1;
}

/* Find all iterators over a dict with `gc.get_referrers`, and resume each. */
static int resume_iterators_of(PyObject *dict)
{
    static PyObject *get_referrers;
    if (!get_referrers) {
        PyObject *new_gc = PyImport_ImportModule("gc");
        get_referrers = new_gc ? PyObject_GetAttrString(new_gc, "get_referrers") : NULL;
        Py_XDECREF(new_gc);
    }
    PyObject *new_referrers = get_referrers ? PyObject_Vectorcall(get_referrers, &dict, 1, NULL) : NULL;
    for (Py_ssize_t at = 0; new_referrers && at < Py_SIZE(new_referrers); at++) {
        struct dict_iterator *iterator = (struct dict_iterator *)PyList_GetItem(new_referrers, at);
        int direction = direction_of(Py_TYPE((PyObject *)iterator));
        if (direction && iterator->dict == dict)
            resume(iterator, direction);
    }
    Py_XDECREF(new_referrers);
    return new_referrers != NULL;
}

/* Resume the iterators over each of these dicts, which are given in a dict by their addresses. */
int resume_dict_iterators(PyObject *dicts)
{
    PyObject *address, *dict;
    for (Py_ssize_t at = 0; PyDict_Next(dicts, &at, &address, &dict);)
        /* The state has one reference to the dict, and `dicts` has another. An iterator would add a third. */
        if (Py_REFCNT(dict) > 2 && !resume_iterators_of(dict))
            return 0;
    return 1;
}
