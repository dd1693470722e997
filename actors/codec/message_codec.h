/* Decodes and encodes messages in C, without msgspec and without calling Python. message_codec.py makes a codec for
 * each class that allows it.
 *
 * A command's message is decoded, and its reply encoded, on every replica. For a small message, calling msgspec
 * costs more than the work itself. A codec knows one class's fields in advance, and reads and writes their slots
 * directly.
 *
 * A *plain* value is None, a bool, an int, a float, a str or bytes. Any other value that a codec supports has a
 * *form*.
 *
 * Invariant: the bytes and the values are the same as msgspec's. Anything unusual is left to msgspec: an unknown or
 * repeated field, a value of another type, text that is not UTF-8, or a large message. So this code never has to say
 * what is wrong with a message. It only reports that it did not read or write it.
 */
#pragma once
#include "table.h"

enum { CODEC_FIELDS_MAX = 15, CODEC_TEXT_BYTES = 512, CODEC_REPLY_BYTES = 16384 };

/* The bits of `codec_field.holds`, one for each kind of plain value. KINDS in message_codec.py has the same numbers. */
enum { HOLDS_NONE = 1, HOLDS_BOOL = 2, HOLDS_INT = 4, HOLDS_FLOAT = 8, HOLDS_STR = 16, HOLDS_BYTES = 32 };

/* A form says how a value that is not plain is read and written (typed_values.c). msgspec converts a TEXT, such as a
 * date or a UUID, and a MOMENT, which is a datetime. extension_values.c handles ANY and MODEL.
 *
 * From RECORD on, a form has a codec of its own. The "fields" of a container's codec are its parts: the key and the
 * value of a DICT, each position of a TUPLE, or the item of a SEQUENCE or a LIST. A SEQUENCE is a tuple of any length.
 * LIST is only for an optional list, since `codec_field.lists` describes the others.
 */
enum form {
    FORM_PLAIN, FORM_DECIMAL, FORM_ENUM, FORM_TEXT, FORM_MOMENT, FORM_ANY,
    FORM_RECORD, FORM_MODEL, FORM_DICT, FORM_TUPLE, FORM_SEQUENCE, FORM_LIST,
};

/* How to write an integer in a field for a float or a Decimal: as msgspec does, or as the value that it is decoded to. */
enum integers { AS_GIVEN, AS_DECLARED };

/* The part of a field's description that is seldom needed for a plain value. */
struct typed_field {
    PyObject *name; /* the attribute's name, as a str */
    PyObject *owned; /* the tuple that keeps the three members below alive, or NULL for a plain field */
    PyTypeObject *type;
    PyObject *read; /* ENUM: the members or literals by value. TEXT, MOMENT: a function, as is `write`. Others: a codec */
    PyObject *write;
};

struct codec_field {
    uint8_t name[33]; /* as in the map: a msgpack str of at most 31 bytes, with its head, and a zero */
    uint8_t form;
    uint8_t is_renamed; /* then `name` is its oldest one */
    size_t name_bytes;
    size_t offset; /* of the value in the object */
    unsigned int holds; /* the HOLDS_ bits of the plain values that it may hold */
    unsigned int lists;      /* list nesting depth of the values */
    PyObject *default_value; /* a plain value, or NULL */
};

struct message_codec {
    PyObject_HEAD
    PyTypeObject *type;
    struct message_class *class; /* message_base.h; may be NULL */
    size_t count; /* the number of fields */
    int has_forms; /* some field has a form or a list, so a message may hold mutable values, and writing may allocate */
    int is_in_dict; /* the fields have no offsets: this describes a container, or a record without slots */
    struct codec_field fields[CODEC_FIELDS_MAX];
    struct typed_field typed[CODEC_FIELDS_MAX]; /* apart, so that plain messages touch less memory */
};

static inline PyObject **field_address(PyObject *message, const struct codec_field *field)
{
    return (PyObject **)((char *)message + field->offset);
}

/* Return the HOLDS_ bit of a plain value, or 0 for any other, including an instance of a subclass. */
static inline unsigned int kind_of(PyObject *value)
{
    PyTypeObject *type = Py_TYPE(value);
    return type == &PyLong_Type      ? HOLDS_INT
           : type == &PyUnicode_Type ? HOLDS_STR
           : type == &PyFloat_Type   ? HOLDS_FLOAT
           : type == &PyBool_Type    ? HOLDS_BOOL
           : type == &PyBytes_Type   ? HOLDS_BYTES
           : value == Py_None        ? HOLDS_NONE
                                     : 0;
}

extern PyTypeObject *message_codec_type;
extern PyType_Spec message_codec_spec;

int prepare_typed_values(void);

/* Return a new message from this body. Returns NULL without an exception to leave it to msgspec, or NULL with an
 * exception that is not the message's fault, such as a MemoryError. */
PyObject *codec_decode(const struct message_codec *codec, const uint8_t *body, size_t length);
/* Compute the hashes that this body's fields of one kind (KEY_INT, KEY_STR or KEY_BYTES) would have as keys of
 * `key_kind` (table/table.h), and return their count. It allocates no objects, and stops at anything unusual. */
size_t codec_hashes(const struct message_codec *codec, const uint8_t *body, size_t length, unsigned int kind,
                    unsigned int key_kind, uint64_t hashes[CODEC_FIELDS_MAX]);
/* Write the body of a message of this class. Returns its length, or 0 to leave it to msgspec. Sets no exception.
 * What it writes has only declared fields and can be decoded again, so nothing need check it. */
size_t codec_encode_within(const struct message_codec *codec, PyObject *message, uint8_t *text, size_t capacity,
                           enum integers integers);

static inline size_t codec_encode(const struct message_codec *codec, PyObject *message, uint8_t text[CODEC_TEXT_BYTES],
                                  enum integers integers)
{
    return codec_encode_within(codec, message, text, CODEC_TEXT_BYTES, integers);
}

/* Check that the fields of an actor hold what a snapshot can keep. An integer in a field for floats becomes a float, as
 * it would in a snapshot. Returns 0 with an exception that names the offending field. */
int codec_check(const struct message_codec *codec, PyObject *actor);
