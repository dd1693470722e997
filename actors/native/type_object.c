/* Checks the layouts of type_object.h, before anything is written through them. */
#include "type_object.h"

int refuse_python(const char *reason)
{
    PyErr_Format(PyExc_RuntimeError, "leftfold cannot run on this Python (3.%d): %s. Use CPython 3.%d.", PY_MINOR_VERSION, reason,
                 PYTHON_MINOR);
    return 0;
}

int redirect_special_method(PyTypeObject *class, const char *name, void *replacement)
{
    PyObject *new_members = PyType_GetDict(class);
    PyObject *method = new_members ? PyDict_GetItemString(new_members, name) : NULL;
    Py_XDECREF(new_members);
    if (!method || !Py_IS_TYPE(method, &PyWrapperDescr_Type))
        return refuse_python("a special method does not wrap its slot");
    ((PyWrapperDescrObject *)method)->d_wrapped = replacement;
    return 1;
}

#define HAS_SLOT(type, field, slot) ((void *)layout_of(&type)->field == PyType_GetSlot(&type, slot))

static int are_classes_known(void)
{
    /* The fields that lead to other structs are followed only once their neighbors have matched. */
    return layout_of(&PyType_Type)->call_offset == offsetof(struct type_object, call) && layout_of(&PyList_Type)->call &&
           HAS_SLOT(PySet_Type, repr, Py_tp_repr) && HAS_SLOT(PyCFunction_Type, hash, Py_tp_hash) &&
           HAS_SLOT(PySet_Type, iterate, Py_tp_iter) && HAS_SLOT(PyMemberDescr_Type, set, Py_tp_descr_set) &&
           HAS_SLOT(PyList_Type, init, Py_tp_init) && HAS_SLOT(PyList_Type, new, Py_tp_new) &&
           HAS_SLOT(PyFloat_Type, number->power, Py_nb_power) &&
           HAS_SLOT(PyList_Type, sequence->concatenate_in_place, Py_sq_inplace_concat) &&
           HAS_SLOT(PyList_Type, mapping->assign, Py_mp_ass_subscript);
}

static int is_next_item_known(void)
{
    return layout_of(&PyList_Type)->next_item && layout_of(&PyTuple_Type)->next_item && !layout_of(&PyDict_Type)->next_item &&
           !layout_of(&PySet_Type)->next_item;
}

static int are_dict_iterators_known(void)
{
    PyTypeObject *types[] = {&PyDictIterKey_Type,    &PyDictIterValue_Type,    &PyDictIterItem_Type,
                             &PyDictRevIterKey_Type, &PyDictRevIterValue_Type, &PyDictRevIterItem_Type};
    for (size_t at = 0; at < sizeof types / sizeof *types; at++)
        if (layout_of(types[at])->instance_bytes != sizeof(struct dict_iterator))
            return 0;
    return 1;
}

/* Check the layout of a dict's table on an example. A dict with the keys 0, 1 and 2 has eight slots of one byte,
 * followed by three words for each entry: its hash, its key and its value. So word 6 is the last hash, and word 8
 * the last value. */
static int are_dict_keys_known(void)
{
    PyObject *new_dict = Py_BuildValue("{iOiOiO}", 0, Py_None, 1, Py_None, 2, Py_True);
    if (!new_dict)
        return 0;
    const struct dict_keys *keys = (struct dict_keys *)((PyDictObject *)new_dict)->ma_keys;
    int are_known = keys->log2_slots == 3 && keys->log2_slots_bytes == 3 && keys->kind == 0 && keys->entries_count == 3;
    const uintptr_t *entries = (const uintptr_t *)(keys->slots + 8);
    are_known = are_known && keys->slots[2] == 2 && keys->slots[3] == (char)-1 && entries[6] == 2 && entries[8] == (uintptr_t)Py_True;
    Py_DECREF(new_dict);
    return are_known;
}

int require_known_layouts(void)
{
    static int are_known;
    if (are_known)
        return 1;
    if (!are_classes_known() || !is_next_item_known())
        return refuse_python("its classes have an unknown layout");
    if (layout_of(&PyMemberDescr_Type)->instance_bytes != sizeof(struct member_descriptor))
        return refuse_python("its descriptors have an unknown layout");
    if (!are_dict_iterators_known())
        return refuse_python("its dict iterators have an unknown layout");
    if (!are_dict_keys_known())
        return refuse_python("its dicts have an unknown layout");
    return are_known = 1;
}

static PyObject *refuse_for_python(PyObject *module, PyObject *reason)
{
    (void)module;
    const char *text = PyUnicode_AsUTF8AndSize(reason, NULL);
    if (text)
        refuse_python(text);
    return NULL;
}

int add_python_versions(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"refuse_python", refuse_for_python, METH_O, "(reason): raise the RuntimeError that names the supported version."},
        {NULL, NULL, 0, NULL},
    };
    return PyModule_AddFunctions(module, functions) == 0 && PyModule_AddIntMacro(module, PYTHON_MINOR) == 0;
}
