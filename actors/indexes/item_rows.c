/* Gives an actor one entry in an index for each item of a collection.
 *
 *     tags: frozenset[str] = index(frozenset())  # `find(tags="red")` finds each actor that has this tag.
 *
 * An entry is made from a *row*: the indexed value, with one item in place of the collection. In a compound index, a
 * row is a tuple with the other fields too. The rows come in no particular order, and those of a tuple may repeat.
 */
#include "index_reads.h"

/* Return a set's members as a new list, in any order. A loop would sort them, as it does in a handler, which is
 * slower and may fail for members of the wrong type. */
static PyObject *list_members(PyObject *set)
{
    PyObject *new_copy = PySet_New(set), *new_members = new_copy ? PyList_New(PySet_Size(new_copy)) : NULL;
    for (Py_ssize_t at = 0; new_members && at < Py_SIZE(new_members); at++)
        PyList_SetItem(new_members, at, PySet_Pop(new_copy));
    Py_XDECREF(new_copy);
    return new_members;
}

static PyObject *list_items(PyObject *collection, PyObject *get_items)
{
    if (PyFrozenSet_CheckExact(collection))
        return list_members(collection);
    PyObject *new_tuple = PyTuple_CheckExact(collection) ? Py_NewRef(collection) : PyObject_Vectorcall(get_items, &collection, 1, NULL);
    PyObject *new_items = new_tuple ? PySequence_List(new_tuple) : NULL;
    Py_XDECREF(new_tuple);
    return new_items;
}

PyObject *new_item_rows(PyObject *value, Py_ssize_t fields_count, Py_ssize_t collection_at, PyObject *get_items)
{
    if (fields_count == 1)
        return list_items(value, get_items);
    PyObject *new_rows = list_items(PyTuple_GetItem(value, collection_at), get_items);
    for (Py_ssize_t at = 0; new_rows && at < Py_SIZE(new_rows); at++) {
        PyObject *new_row = PyTuple_New(fields_count), *item = PyList_GetItem(new_rows, at);
        for (Py_ssize_t field = 0; new_row && field < fields_count; field++)
            PyTuple_SetItem(new_row, field, Py_NewRef(field == collection_at ? item : PyTuple_GetItem(value, field)));
        if (new_row)
            PyList_SetItem(new_rows, at, new_row);
        else
            Py_CLEAR(new_rows);
    }
    return new_rows;
}
