/* Formats 16 bytes as `str(UUID(bytes=given, version=4))` would. Each effect needs such a text for its key, and
 * making a `UUID` object for it would be slow. */
#include "transaction.h"

PyObject *uuid4_text(PyObject *Py_UNUSED(module), PyObject *given)
{
    uint8_t bytes[16];
    if (!PyBytes_Check(given) || Py_SIZE(given) != sizeof bytes)
        return PyErr_Format(PyExc_TypeError, "it takes 16 bytes");
    memcpy(bytes, PyBytes_AsString(given), sizeof bytes);
    bytes[6] = (bytes[6] & 0x0f) | 0x40; /* the version */
    bytes[8] = (bytes[8] & 0x3f) | 0x80; /* the variant */
    char text[] = "00000000-0000-0000-0000-000000000000", *next = text;
    for (size_t at = 0; at < sizeof bytes; at++) {
        next += *next == '-';
        *next++ = "0123456789abcdef"[bytes[at] >> 4];
        *next++ = "0123456789abcdef"[bytes[at] & 15];
    }
    return PyUnicode_FromString(text);
}
