/* Decodes the key of an actor that is a tuple, from a text such as `[7,"red"]`.
 *
 * This repeats `TextKey.from_bytes` in fields/text_keys.py for keys that have only integers of up to 18 digits, and
 * ASCII strings without escapes. For any other text, valid or not, it returns NULL without an exception, and Python
 * decodes the key. tests/actors/plain/test_text_keys.py compares the two.
 */
#include "plain.h"

enum { DIGITS_MAX = 18 };

/* The next functions each move `*at` past one part. The zero that ends every `bytes` stops them. */

static PyObject *decode_number(const char **at)
{
    int is_negative = **at == '-';
    const char *first = *at + is_negative, *next = first;
    int64_t number = 0;
    while (*next >= '0' && *next <= '9' && next - first < DIGITS_MAX)
        number = number * 10 + (*next++ - '0');
    if (next == first || (*first == '0' && (is_negative || next > first + 1)))
        return NULL;
    *at = next;
    return PyLong_FromLongLong(is_negative ? -number : number);
}

static PyObject *decode_text(const char **at)
{
    if (**at != '"')
        return NULL;
    const char *first = *at + 1, *next = first;
    for (; *next != '"'; next++)
        if (*next < ' ' || *next > '~' || *next == '\\')
            return NULL;
    *at = next + 1;
    return PyUnicode_FromStringAndSize(first, next - first);
}

PyObject *decode_tuple_key(const struct actors *actors, PyObject *key)
{
    const char *at = PyBytes_AsString(key), *end = at + Py_SIZE(key);
    Py_ssize_t count = Py_SIZE(actors->key_parts);
    PyObject *new_parts = count && *at++ == '[' ? PyTuple_New(count) : NULL;
    for (Py_ssize_t number = 0; new_parts && number < count; number++) {
        PyTypeObject *type = (PyTypeObject *)PyTuple_GetItem(actors->key_parts, number);
        PyObject *new_part = type == &PyLong_Type ? decode_number(&at) : type == &PyUnicode_Type ? decode_text(&at) : NULL;
        if (!new_part || PyTuple_SetItem(new_parts, number, new_part) < 0 || *at++ != (number + 1 < count ? ',' : ']'))
            Py_CLEAR(new_parts);
    }
    if (at != end)
        Py_CLEAR(new_parts);
    if (!new_parts)
        PyErr_Clear();
    return new_parts;
}
