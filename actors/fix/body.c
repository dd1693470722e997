/* Writes the fields of a FIX message as text, exactly as `Layout.write` in messages.py would.
 *
 *     55=IBM|38=100|44=9.50|
 *
 * Each field is its tag, "=", its value and the byte SOH, which is shown as "|" here. A repeating group is a field
 * with the number of its entries, followed by the fields of each entry.
 *
 * This file converts strings, integers and decimals itself, and calls the field's `Format` for other values. If the
 * message has a mistake, or is too large to be sent, `write_fix_body` returns None. Python then writes the message
 * again and words the error, since that text must be the same on every replica.
 *
 * The log keeps a copy of messages.py with each build of an app. So this file also gets the `Layout` objects of all
 * earlier versions of leftfold, and must keep reading them.
 */
#include "fix_layout.h"

enum { BODY_CAPACITY = 32 * 1024 };

PyObject *decimal_class;
static PyObject *cls_name, *written_name;

struct body {
    size_t length;
    char bytes[BODY_CAPACITY];
};

static PyObject *unless_none(PyObject *object) { return object == Py_None ? NULL : object; }

int unpack_tagged(PyObject *tuple, struct tagged *tagged)
{
    PyObject *items[TAGGED_ITEMS];
    for (int at = 0; at < TAGGED_ITEMS; at++)
        if (!(items[at] = PyTuple_GetItem(tuple, at)))
            return 0;
    *tagged = (struct tagged){
        .name = items[TAGGED_NAME],
        .tag = items[TAGGED_TAG],
        .is_required = items[TAGGED_IS_REQUIRED] == Py_True,
        .kind = PyTuple_GetItem(items[TAGGED_FORMAT], FORMAT_KIND),
        .write = PyTuple_GetItem(items[TAGGED_FORMAT], FORMAT_WRITE),
        .length_tag = unless_none(items[TAGGED_LENGTH_TAG]),
        .group = unless_none(items[TAGGED_GROUP]),
    };
    return tagged->kind && tagged->write;
}

/* The functions that append return 0 without an exception to leave the message to Python. */

static int append(struct body *body, const char *bytes, size_t length, char end)
{
    if (length >= BODY_CAPACITY - body->length)
        return 0;
    memcpy(body->bytes + body->length, bytes, length);
    body->length += length;
    body->bytes[body->length++] = end;
    return 1;
}

static int append_number(struct body *body, int64_t number, char end)
{
    char digits[NUMBER_DIGITS_MAX];
    return number >= 0 && append(body, digits, (size_t)(put_digits(digits, (uint64_t)number, 1) - digits), end);
}

static int append_tag(struct body *body, PyObject *tag) { return append_number(body, natural_number(tag), '='); }

/* Values */

/* Return a str as its own text, or NULL without an exception if it holds SOH, which would end its field early. */
static PyObject *new_plain_string(PyObject *string)
{
    int has_delimiter = PyUnicode_FindChar(string, SOH, 0, PY_SSIZE_T_MAX, 1) != -1;
    return has_delimiter ? NULL : Py_NewRef(string);
}

/* Return the text of a Decimal, or NULL if `str` writes it at great length or with an exponent. */
static PyObject *new_plain_decimal(PyObject *decimal)
{
    Py_ssize_t length;
    PyObject *text = PyObject_Str(decimal);
    const char *characters = text ? PyUnicode_AsUTF8AndSize(text, &length) : NULL;
    if (!characters || length > DECIMAL_CHARACTERS_MAX || strspn(characters, "-.0123456789") != (size_t)length)
        Py_CLEAR(text);
    return text;
}

/* Return the text of a field's value, or NULL with an exception set. */
static PyObject *new_text(const struct tagged *field, PyObject *value)
{
    PyObject *text = NULL;
    if (field->kind == (PyObject *)Py_TYPE(value)) {
        if (PyUnicode_CheckExact(value))
            text = new_plain_string(value);
        else if (PyLong_CheckExact(value))
            text = PyObject_Str(value);
        else if (field->kind == decimal_class)
            text = new_plain_decimal(value);
    }
    return text || PyErr_Occurred() ? text : PyObject_Vectorcall(field->write, &value, 1, NULL);
}

/* Append a whole field, after the field with its length if it has one. An empty value is left out, which is a
 * mistake if the field is required. */
static int append_bytes(struct body *body, const struct tagged *field, PyObject *encoded)
{
    Py_ssize_t length;
    const char *bytes = (const char *)bytes_of(encoded, &length);
    if (!length)
        return !field->is_required;
    if (field->length_tag && !(append_tag(body, field->length_tag) && append_number(body, length, SOH)))
        return 0;
    return append_tag(body, field->tag) && append(body, bytes, (size_t)length, SOH);
}

static int append_value(struct body *body, const struct tagged *field, PyObject *value)
{
    PyObject *text = new_text(field, value);
    PyObject *encoded = text ? PyUnicode_AsLatin1String(text) : NULL;
    int is_written = encoded && append_bytes(body, field, encoded);
    Py_XDECREF(encoded);
    Py_XDECREF(text);
    return is_written;
}

/* Messages and groups */

static int append_instance(struct body *body, PyObject *layout, PyObject *instance);

/* Append a repeating group. If `entries` is no list, the count is -1, which `append_number` declines. */
static int append_group(struct body *body, const struct tagged *field, PyObject *entries)
{
    Py_ssize_t count = PyList_Check(entries) ? PyObject_Size(entries) : -1;
    if (count == 0 && !field->is_required)
        return 1;
    if (!(append_tag(body, field->tag) && append_number(body, count, SOH)))
        return 0;
    PyObject *iterator = PyObject_GetIter(entries), *entry;
    int is_written = iterator != NULL;
    while (is_written && (entry = PyIter_Next(iterator))) {
        is_written = append_instance(body, field->group, entry);
        Py_DECREF(entry);
    }
    Py_XDECREF(iterator);
    return is_written && !PyErr_Occurred();
}

static int append_field(struct body *body, PyObject *tagged, PyObject *instance)
{
    struct tagged field;
    PyObject *value = unpack_tagged(tagged, &field) ? PyObject_GetAttr(instance, field.name) : NULL;
    if (!value)
        return 0;
    int is_written;
    if (value == Py_None)
        is_written = !field.is_required;
    else if (field.group)
        is_written = append_group(body, &field, value);
    else
        is_written = append_value(body, &field, value);
    Py_DECREF(value);
    return is_written;
}

/* Append all fields of a message or of a group's entry, which must be of exactly the layout's class. */
static int append_instance(struct body *body, PyObject *layout, PyObject *instance)
{
    PyObject *cls = PyObject_GetAttr(layout, cls_name);
    PyObject *fields = cls == (PyObject *)Py_TYPE(instance) ? PyObject_GetAttr(layout, written_name) : NULL;
    Py_ssize_t count = fields ? PyTuple_Size(fields) : -1;
    int is_written = count >= 0;
    for (Py_ssize_t at = 0; is_written && at < count; at++)
        is_written = append_field(body, PyTuple_GetItem(fields, at), instance);
    Py_XDECREF(fields);
    Py_XDECREF(cls);
    return is_written;
}

static PyObject *write_fix_body(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *layout, *instance, *text = NULL;
    if (!PyArg_ParseTuple(arguments, "OO", &layout, &instance))
        return NULL;
    struct body *body = PyMem_Malloc(sizeof *body);
    if (!body)
        return PyErr_NoMemory();
    body->length = 0;
    if (append_instance(body, layout, instance))
        text = PyUnicode_DecodeLatin1(body->bytes, (Py_ssize_t)body->length, NULL);
    PyMem_Free(body);
    if (PyErr_Occurred() && (PyErr_ExceptionMatches(PyExc_ValueError) || PyErr_ExceptionMatches(PyExc_TypeError)))
        PyErr_Clear();
    return text || PyErr_Occurred() ? text : Py_NewRef(Py_None);
}

static PyMethodDef functions[] = {
    {"write_fix_body", write_fix_body, METH_VARARGS, "(layout, instance): its fields as text; None leaves it to Python."},
    {0},
};

int add_fix_writing(PyObject *module)
{
    PyObject *decimal = PyImport_ImportModule("decimal");
    decimal_class = decimal ? PyObject_GetAttrString(decimal, "Decimal") : NULL;
    Py_XDECREF(decimal);
    return decimal_class && (cls_name = PyUnicode_InternFromString("cls")) &&
           (written_name = PyUnicode_InternFromString("written")) && PyModule_AddFunctions(module, functions) == 0;
}
