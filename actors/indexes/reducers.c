/* Speeds up the encoding of decimals, datetimes, timedeltas and tuples for an index.
 *
 * An index orders values by bytes that sort as the values do, and sortable.py defines those bytes. A *reducer* turns
 * a value into such bytes, or into an integer that sorts in the same way. An index calls one for each entry that it
 * makes, so the usual cases are repeated here. If a function returns None or raises, the index leaves the value to
 * Python. tests/actors/indexes/test_plans.py compares the two.
 */
#include "index_reads.h"
#include "sorted_entries.h"

/* NEGATIVE, ZERO and POSITIVE are the first byte of an encoded number. */
enum { NUMERAL_BYTES_MAX = 100, NEGATIVE = 1, ZERO = 2, POSITIVE = 3, DAYS_MAX = 100000000 };

static PyObject *days_name, *seconds_name, *microseconds_name;

/* Encode a finite number from the text that `str` gives for it, such as -0.0150 or 1.5E+7.
 *
 * The bytes are the sign, the exponent of the first significant digit, the significant digits, and a zero. So 1.5
 * and 1.50 get the same bytes, and a greater magnitude gets greater ones. For a negative number, all bytes after the
 * sign are inverted, which reverses that order.
 */
static PyObject *encode_numeral(const char *text)
{
    int is_negative = *text == '-', has_point = 0;
    uint8_t digits[NUMERAL_BYTES_MAX], bytes[NUMERAL_BYTES_MAX + 16];
    size_t count = 0;
    int64_t exponent = -1; /* of the first digit that is not zero */
    for (text += is_negative; *text && *text != 'E' && *text != 'e'; text++) {
        if (*text == '.') {
            has_point = 1;
        } else if (*text != '0' || count) {
            digits[count++] = (uint8_t)*text;
            if (!has_point)
                exponent++;
        } else if (has_point) {
            exponent--; /* for a zero between the point and the first significant digit */
        }
    }
    while (count && digits[count - 1] == '0')
        count--;
    bytes[0] = ZERO;
    if (!count)
        return bytes_from(bytes, 1);
    bytes[0] = is_negative ? NEGATIVE : POSITIVE;
    if (*text) /* it is at the E */
        exponent += strtoll(text + 1, NULL, 10);
    size_t length = 1 + encode_integer(exponent, bytes + 1);
    memcpy(bytes + length, digits, count);
    length += count;
    bytes[length++] = 0;
    for (size_t at = 1; is_negative && at < length; at++)
        bytes[at] ^= 0xff;
    return bytes_from(bytes, length);
}

/* Return the bytes of a Decimal, or None if it is not finite or is very long. */
static PyObject *encode_decimal(PyObject *Py_UNUSED(module), PyObject *decimal)
{
    Py_ssize_t length;
    PyObject *new_text = PyObject_Str(decimal), *new_bytes = NULL;
    const char *text = new_text ? PyUnicode_AsUTF8AndSize(new_text, &length) : NULL;
    if (text) {
        char first = text[0] == '-' ? text[1] : text[0];
        int is_finite = first >= '0' && first <= '9'; /* NaN and Infinity begin with a letter */
        new_bytes = is_finite && length <= NUMERAL_BYTES_MAX ? encode_numeral(text) : Py_NewRef(Py_None);
    }
    Py_XDECREF(new_text);
    return new_bytes;
}

/* Read an attribute of a timedelta into `number`. Returns 0 with an exception set. */
static int read_number(PyObject *span, PyObject *name, int *number)
{
    PyObject *new_number = PyObject_GetAttr(span, name);
    *number = new_number ? (int)PyLong_AsLong(new_number) : -1;
    Py_XDECREF(new_number);
    return *number != -1 || !PyErr_Occurred();
}

/* Return a timedelta in microseconds, or None if it is too long. */
static PyObject *microseconds_in(PyObject *Py_UNUSED(module), PyObject *span)
{
    int days, seconds, microseconds;
    if (!read_number(span, days_name, &days) || !read_number(span, seconds_name, &seconds) ||
        !read_number(span, microseconds_name, &microseconds))
        return NULL;
    if (days < -DAYS_MAX || days > DAYS_MAX) /* it would not fit into 64 bits */
        Py_RETURN_NONE;
    return PyLong_FromLongLong(((int64_t)days * 86400 + seconds) * 1000000 + microseconds);
}

/* microseconds_since(start, end): return the time between two datetimes, as `microseconds_in` does. */
static PyObject *microseconds_since(PyObject *module, PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 2)
        return PyErr_Format(PyExc_TypeError, "it takes two datetimes");
    PyObject *new_span = PyNumber_Subtract(arguments[1], arguments[0]);
    PyObject *new_number = new_span ? microseconds_in(module, new_span) : NULL;
    Py_XDECREF(new_span);
    return new_number;
}

/* Write the bytes of an int or a str in a tuple, and return their length, or 0 if Python has to encode it. */
static size_t encode_part(PyObject *part, uint8_t bytes[SHORT_BYTES])
{
    if (!PyLong_CheckExact(part))
        return PyUnicode_CheckExact(part) ? encode_text(part, bytes) : 0;
    int overflow;
    int64_t number = PyLong_AsLongLongAndOverflow(part, &overflow);
    return overflow ? 0 : encode_integer(number, bytes);
}

/* The items of the tuple that describes one declared part of a tuple, and their number. */
enum { PART_KIND, PART_CONSTANTS, PART_ENCODER, PART_ITEMS };

/* Return the bytes of an enum member, a date or a UUID, or None if the part is not of its declared type. */
static PyObject *new_rare_part(PyObject *declared, PyObject *part)
{
    if ((PyObject *)Py_TYPE(part) == PyTuple_GetItem(declared, PART_KIND))
        return PyObject_CallOneArg(PyTuple_GetItem(declared, PART_ENCODER), part);
    PyObject *new_id = part == Py_None ? Py_NewRef(Py_None) : PyLong_FromVoidPtr(part);
    if (!new_id)
        return NULL;
    PyObject *constant = PyDict_GetItem(PyTuple_GetItem(declared, PART_CONSTANTS), new_id);
    Py_DECREF(new_id);
    return Py_NewRef(constant ? constant : Py_None);
}

/* Write the bytes of one part of a tuple, and return their length. Returns 0 if Python has to encode the part, and
 * -1 with an exception set. */
static Py_ssize_t encode_declared_part(PyObject *declared, PyObject *part, uint8_t bytes[SHORT_BYTES])
{
    if (!PyTuple_Check(declared) || Py_SIZE(declared) != PART_ITEMS)
        return 0;
    if (PyLong_CheckExact(part) || PyUnicode_CheckExact(part)) {
        int is_declared = (PyObject *)Py_TYPE(part) == PyTuple_GetItem(declared, PART_KIND);
        return is_declared ? (Py_ssize_t)encode_part(part, bytes) : 0;
    }
    PyObject *new_encoded = new_rare_part(declared, part);
    if (!new_encoded)
        return -1;
    int fits = PyBytes_CheckExact(new_encoded) && Py_SIZE(new_encoded) < SHORT_BYTES;
    Py_ssize_t length = fits ? Py_SIZE(new_encoded) : 0;
    if (fits)
        memcpy(bytes, PyBytes_AsString(new_encoded), (size_t)length);
    Py_DECREF(new_encoded);
    return length;
}

/* encode_parts(declared, parts): return the bytes of a tuple, or None if Python has to encode it. */
static PyObject *encode_parts(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 2 || !PyTuple_Check(arguments[0]) || !PyTuple_Check(arguments[1]))
        return PyErr_Format(PyExc_TypeError, "it takes two tuples");
    PyObject *declared = arguments[0], *parts = arguments[1];
    if (Py_SIZE(parts) != Py_SIZE(declared))
        Py_RETURN_NONE;
    uint8_t bytes[2 * SHORT_BYTES] = {PRESENT};
    size_t total = 1;
    for (Py_ssize_t at = 0; at < Py_SIZE(parts); at++) {
        if (total > SHORT_BYTES)
            Py_RETURN_NONE;
        Py_ssize_t length = encode_declared_part(PyTuple_GetItem(declared, at), PyTuple_GetItem(parts, at), bytes + total);
        if (length <= 0)
            return length ? NULL : Py_NewRef(Py_None);
        total += (size_t)length;
    }
    return bytes_from(bytes, total);
}

/* Rank the first parts of a tuple key for a condition, as `KeyOrder._prefix` in keys.py does. The arguments are the
 * allowed classes of each part, and the parts. Returns the bytes that sort as the parts do, or None to leave them to
 * Python. */
static PyObject *rank_first_parts(PyObject *Py_UNUSED(module), PyObject *const *arguments, Py_ssize_t count)
{
    if (count != 2 || !PyTuple_Check(arguments[0]))
        return PyErr_Format(PyExc_TypeError, "it takes a tuple and a value");
    PyObject *types = arguments[0], *parts = arguments[1];
    if (!PyTuple_CheckExact(parts) || Py_SIZE(parts) > Py_SIZE(types))
        Py_RETURN_NONE;
    uint8_t bytes[2 * SHORT_BYTES] = {0};
    size_t total = 0;
    for (Py_ssize_t at = 0; at < Py_SIZE(parts); at++) {
        PyObject *part = PyTuple_GetItem(parts, at);
        size_t length = total <= SHORT_BYTES ? encode_part(part, bytes + total) : 0;
        int fits = length ? PySet_Contains(PyTuple_GetItem(types, at), (PyObject *)Py_TYPE(part)) : 0;
        if (fits <= 0)
            return fits ? NULL : Py_NewRef(Py_None);
        if (PyUnicode_CheckExact(part))
            bytes[total] = TEXT_PART; /* in a key, a text begins with this instead of PRESENT */
        total += length;
    }
    return bytes_from(bytes, total);
}

int add_reducers(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"encode_decimal", encode_decimal, METH_O, "(Decimal): its bytes in an index; None if it is long or not finite."},
        {"encode_parts", (PyCFunction)(void (*)(void))encode_parts, METH_FASTCALL,
         "((type, constants, encoder) for each part, a tuple): the same; None if a part is long, or of another type."},
        {"rank_first_parts", (PyCFunction)(void (*)(void))rank_first_parts, METH_FASTCALL,
         "(`KeyOrder.parts`, a key or its first parts): their rank; None for any other or unusual value."},
        {"microseconds_in", microseconds_in, METH_O, "(timedelta): None if it is huge."},
        {"microseconds_since", (PyCFunction)(void (*)(void))microseconds_since, METH_FASTCALL, "(origin, datetime)"},
        {NULL, NULL, 0, NULL},
    };
    return (days_name = PyUnicode_InternFromString("days")) && (seconds_name = PyUnicode_InternFromString("seconds")) &&
           (microseconds_name = PyUnicode_InternFromString("microseconds")) && PyModule_AddFunctions(module, functions) == 0;
}
