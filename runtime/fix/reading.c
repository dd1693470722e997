/* Checks a received message's fields, and converts them to values and to instances of the app's classes.
 *
 * Only what FIX defines is accepted, which is less than Python's constructors take: no exponent, plus sign, underscore or
 * NaN. tests/support/fix_engines/reference.py has the same rules in Python.
 *
 * A message arrives as a flat list of (tag, text) pairs. A *layout* (actors/fix/messages.py) says which class to build,
 * and which of its attributes each tag fills. A *repeating group* is a field with a count, followed by that many
 * *entries*, each of which begins with the same tag. Groups may be nested, so `new_instance_of`, `take_field` and
 * `new_entries` call each other, and share one cursor.
 *
 * The `kind` of a field is the class of its value, or a dict from each permitted text to its value. `invalid` makes the
 * exception for a message that is to be rejected. A function named `new_...` returns a new reference.
 *
 * The file has three parts: the conversion of single values, the reading of a message along its layout, and the three
 * functions that Python calls. Apart from the parsers of values, a function that returns an int returns 1 for success,
 * or 0 with an exception set, unless its name begins with `is_`.
 */
#include "fix_text.h"

enum { FRACTION_DIGITS_MAX = 12, MICROSECOND_DIGITS = 6 };

static PyObject *date_class, *datetime_class, *utc, *one_second, *no_arguments;
static PyObject *allowed_name, *cls_name, *first_tag_name, *tagged_name, *tags_name;

/* Values. For malformed text, each `new_...` function up to `new_parsed` returns NULL. It sets no exception, unless
 * Python's constructor has raised ValueError. A `struct text` is the part of the text that remains to be read, and each
 * `take_...` function consumes its start. */

static PyObject *new_integer(struct text text)
{
    int64_t number;
    return parse_integer(text, &number) ? PyLong_FromLongLong(number) : NULL;
}

static PyObject *new_flag(struct text text)
{
    if (length_of(text) != 1 || (*text.at != 'Y' && *text.at != 'N'))
        return NULL;
    return PyBool_FromLong(*text.at == 'Y');
}

static PyObject *new_decimal(struct text text, PyObject *string)
{
    int digits = 0, points = 0;
    if (length_of(text) > DECIMAL_CHARACTERS_MAX)
        return NULL;
    take_literal(&text, "-");
    for (; text.at < text.end; text.at++) {
        if (*text.at == '.')
            points++;
        else if (*text.at >= '0' && *text.at <= '9')
            digits++;
        else
            return NULL;
    }
    return digits && points <= 1 ? PyObject_Vectorcall(decimal_class, &string, 1, NULL) : NULL;
}

struct moment {
    int year, month, day, hour, minute, second, microsecond;
};

/* Take a separator, and then exactly this many digits. */
static int take_number(struct text *text, const char *separator, int digits, int *number)
{
    int64_t taken;
    if (!take_literal(text, separator) || take_digits(text, digits, &taken) != digits)
        return 0;
    *number = (int)taken;
    return 1;
}

static int take_date(struct text *text, struct moment *moment)
{
    return take_number(text, "", 4, &moment->year) && take_number(text, "", 2, &moment->month) &&
           take_number(text, "", 2, &moment->day);
}

/* Take "-HH:MM:SS", with or without a fraction. Digits beyond microseconds are dropped. */
static int take_time(struct text *text, struct moment *moment)
{
    if (!take_number(text, "-", 2, &moment->hour) || !take_number(text, ":", 2, &moment->minute) ||
        !take_number(text, ":", 2, &moment->second))
        return 0;
    if (!take_literal(text, "."))
        return 1;
    int64_t fraction, dropped;
    int digits = take_digits(text, MICROSECOND_DIGITS, &fraction);
    take_digits(text, FRACTION_DIGITS_MAX - MICROSECOND_DIGITS, &dropped);
    for (int padded = digits; padded < MICROSECOND_DIGITS; padded++)
        fraction *= 10;
    moment->microsecond = (int)fraction;
    return digits > 0;
}

static PyObject *new_date(struct text text)
{
    struct moment at = {0};
    if (!take_date(&text, &at) || length_of(text))
        return NULL;
    return PyObject_CallFunction(date_class, "iii", at.year, at.month, at.day);
}

/* A leap second becomes the second after it, if Python's calendar has one. */
static PyObject *new_timestamp(struct text text)
{
    struct moment at = {0};
    if (!take_date(&text, &at) || !take_time(&text, &at) || length_of(text))
        return NULL;
    int is_last_day = at.year == 9999 && at.month == 12 && at.day == 31;
    int is_leap = at.hour == 23 && at.minute == 59 && at.second == 60 && !is_last_day;
    PyObject *timestamp = PyObject_CallFunction(datetime_class, "iiiiiiiO", at.year, at.month, at.day, at.hour, at.minute,
                                                is_leap ? 59 : at.second, at.microsecond, utc);
    if (!timestamp || !is_leap)
        return timestamp;
    PyObject *next = PyNumber_Add(timestamp, one_second);
    Py_DECREF(timestamp);
    return next;
}

static PyObject *new_parsed(PyObject *kind, PyObject *string)
{
    Py_ssize_t length;
    const char *characters = PyUnicode_AsUTF8AndSize(string, &length);
    if (!characters)
        return NULL;
    struct text text = {characters, characters + length};
    if (kind == decimal_class)
        return new_decimal(text, string);
    if (kind == (PyObject *)&PyLong_Type)
        return new_integer(text);
    if (kind == (PyObject *)&PyBool_Type)
        return new_flag(text);
    if (kind == datetime_class)
        return new_timestamp(text);
    if (kind == date_class)
        return new_date(text);
    return PyErr_Format(PyExc_TypeError, "FIX has no text for %R", kind);
}

/* Raises ValueError for malformed text, and KeyError for a value that is not listed. */
static PyObject *new_value(PyObject *kind, PyObject *string)
{
    if (kind == (PyObject *)&PyUnicode_Type)
        return Py_NewRef(string);
    if (kind == (PyObject *)&PyBytes_Type)
        return PyUnicode_AsLatin1String(string);
    if (PyDict_Check(kind))
        return PyObject_GetItem(kind, string);
    PyObject *value = new_parsed(kind, string);
    if (!value && !PyErr_Occurred())
        PyErr_SetObject(PyExc_ValueError, string);
    return value;
}

/* Messages */

/* A position in the fields of one message. */
struct cursor {
    PyObject *fields, *invalid;
    Py_ssize_t next;        /* the index of the field after the current one */
    PyObject *tag, *string; /* the current field, borrowed from `fields`; NULL after the last field */
};

/* Move to the next field. Passing the last one is no error. */
static int advance(struct cursor *cursor)
{
    cursor->tag = cursor->string = NULL;
    if (cursor->next >= PyTuple_Size(cursor->fields))
        return 1;
    PyObject *field = PyTuple_GetItem(cursor->fields, cursor->next++);
    cursor->tag = PyTuple_GetItem(field, 0);
    cursor->string = PyTuple_GetItem(field, 1);
    return cursor->tag && cursor->string;
}

/* Raise the `Invalid` for this reason and tag, and return 0. */
static int refuse(const struct cursor *cursor, enum reason reason, PyObject *tag)
{
    PyObject *error = new_invalid(cursor->invalid, reason, tag);
    if (error)
        PyErr_SetObject((PyObject *)Py_TYPE(error), error);
    Py_XDECREF(error);
    return 0;
}

/* The layout of the message or the repeating group that is being read. It owns its references. `cls` is the class to
 * build, `tagged` has its declared fields by tag, and `tags` is the set of all its tags, including those of nested
 * groups. Each entry of a group begins with `first_tag`. */
struct scope {
    PyObject *cls, *tagged, *tags;
    PyObject *first_tag;        /* NULL for a message */
    const struct scope *parent; /* likewise */
};

/* Fill `scope` from a layout. The caller must call `leave_scope` even if this fails. */
static int enter_scope(struct scope *scope, PyObject *layout, const struct scope *parent)
{
    *scope = (struct scope){.parent = parent};
    if (parent && !(scope->first_tag = PyObject_GetAttr(layout, first_tag_name)))
        return 0;
    return (scope->cls = PyObject_GetAttr(layout, cls_name)) && (scope->tagged = PyObject_GetAttr(layout, tagged_name)) &&
           (scope->tags = PyObject_GetAttr(layout, tags_name));
}

static void leave_scope(struct scope *scope)
{
    Py_XDECREF(scope->cls);
    Py_XDECREF(scope->tagged);
    Py_XDECREF(scope->tags);
    Py_XDECREF(scope->first_tag);
}

static int is_among(PyObject *tag, PyObject *tags) { return PySet_Contains(tags, tag) == 1; }

static int is_at_entry_start(const struct cursor *cursor, const struct scope *group)
{
    return cursor->tag && PyObject_RichCompareBool(cursor->tag, group->first_tag, Py_EQ) == 1;
}

/* Whether the message or the entry that is being read has ended. A message ends only with its fields. An entry also ends
 * where the next one begins, or at a tag that the message declares outside of the group. */
static int is_at_end(const struct cursor *cursor, const struct scope *scope)
{
    if (!cursor->tag)
        return 1;
    if (!scope->parent)
        return 0;
    const struct scope *message = scope;
    while (message->parent)
        message = message->parent;
    if (is_at_entry_start(cursor, scope))
        return 1;
    return is_among(cursor->tag, message->tags) && !is_among(cursor->tag, scope->tags);
}

static PyObject *new_instance_of(struct cursor *cursor, const struct scope *scope);

static int take_entries(struct cursor *cursor, const struct scope *group, PyObject *entries)
{
    while (is_at_entry_start(cursor, group)) {
        PyObject *entry = new_instance_of(cursor, group);
        int is_added = entry && PyList_Append(entries, entry) == 0;
        Py_XDECREF(entry);
        if (!is_added)
            return 0;
    }
    /* Another tag of the group here would be an entry that begins with the wrong tag. */
    if (cursor->tag && is_among(cursor->tag, group->tags))
        return refuse(cursor, REASON_GROUP_ORDER, cursor->tag);
    return 1;
}

/* Read a repeating group into a list of instances, and check that there are `count` of them. `field` is the declaration
 * of the count's field. */
static PyObject *new_entries(struct cursor *cursor, const struct scope *parent, const struct tagged *field, PyObject *count)
{
    struct scope group;
    PyObject *entries = enter_scope(&group, field->group, parent) ? PyList_New(0) : NULL;
    int succeeded = entries && take_entries(cursor, &group, entries);
    leave_scope(&group);
    if (succeeded && natural_number(count) != PyList_Size(entries))
        succeeded = refuse(cursor, REASON_GROUP_COUNT, field->tag);
    if (!succeeded)
        Py_CLEAR(entries);
    return entries;
}

/* Convert the current field, and turn a failure into the `Invalid` that rejects the message. */
static PyObject *new_checked_value(const struct cursor *cursor, const struct tagged *field)
{
    PyObject *value = new_value(field->kind, cursor->string);
    if (value)
        return value;
    int is_unlisted = PyErr_ExceptionMatches(PyExc_KeyError);
    if (is_unlisted || PyErr_ExceptionMatches(PyExc_ValueError)) {
        PyErr_Clear();
        refuse(cursor, is_unlisted ? REASON_OUT_OF_RANGE : REASON_FORMAT, field->tag);
    }
    return NULL;
}

/* Add the current field to `values`, the keyword arguments for the scope's class, and move past it. If the field is the
 * count of a group, its value is the list of the entries. A field that the class does not declare is skipped.
 *
 * A `struct tagged` is the declaration of one field, unpacked from its Python object. */
static int take_field(struct cursor *cursor, const struct scope *scope, PyObject *values)
{
    struct tagged field;
    PyObject *tagged = PyDict_GetItem(scope->tagged, cursor->tag);
    if (!tagged)
        return advance(cursor);
    if (!unpack_tagged(tagged, &field))
        return 0;
    if (PyDict_GetItem(values, field.name))
        return refuse(cursor, REASON_REPEATED, field.tag);
    PyObject *value = new_checked_value(cursor, &field);
    int succeeded = value && advance(cursor);
    if (succeeded && field.group) {
        PyObject *count = value;
        value = new_entries(cursor, scope, &field, count);
        Py_DECREF(count);
    }
    succeeded = succeeded && value && PyDict_SetItem(values, field.name, value) == 0;
    Py_XDECREF(value);
    return succeeded;
}

static int check_required(const struct cursor *cursor, const struct scope *scope, PyObject *values)
{
    struct tagged field;
    PyObject *tagged;
    for (Py_ssize_t at = 0; PyDict_Next(scope->tagged, &at, NULL, &tagged);) {
        if (!unpack_tagged(tagged, &field))
            return 0;
        if (field.is_required && !PyDict_GetItem(values, field.name))
            return refuse(cursor, REASON_MISSING, field.tag);
    }
    return 1;
}

/* Build the instance for a message, or for the entry of a group that begins at the cursor. */
static PyObject *new_instance_of(struct cursor *cursor, const struct scope *scope)
{
    PyObject *values = PyDict_New();
    int succeeded = values != NULL;
    /* Take an entry's first field without a test, since `is_at_end` would mistake it for the start of the next
     * entry. */
    if (succeeded && scope->parent)
        succeeded = take_field(cursor, scope, values);
    while (succeeded && !is_at_end(cursor, scope))
        succeeded = take_field(cursor, scope, values);
    succeeded = succeeded && !PyErr_Occurred() && check_required(cursor, scope, values);
    PyObject *instance = succeeded ? PyObject_Call(scope->cls, no_arguments, values) : NULL;
    Py_XDECREF(values);
    return instance;
}

/* The checks take a copy of the cursor, and so leave it at the first field. */

/* Refuse a tag that the layout does not allow. If its `allowed` is None, it allows every tag. */
static int check_allowed(struct cursor cursor, PyObject *layout)
{
    PyObject *allowed = PyObject_GetAttr(layout, allowed_name);
    int succeeded = allowed != NULL;
    while (succeeded && allowed != Py_None && cursor.tag) {
        if (is_among(cursor.tag, allowed))
            succeeded = advance(&cursor);
        else
            succeeded = refuse(&cursor, REASON_NOT_IN_MESSAGE, cursor.tag);
    }
    Py_XDECREF(allowed);
    return succeeded;
}

/* Refuse a tag that is not positive, an empty value, and a tag of the header after one of the body. */
static int check_order(struct cursor cursor, PyObject *header_tags)
{
    int is_in_body = 0;
    while (cursor.tag) {
        if (natural_number(cursor.tag) <= 0)
            return refuse(&cursor, REASON_INVALID_TAG, cursor.tag);
        if (PyUnicode_GetLength(cursor.string) == 0)
            return refuse(&cursor, REASON_NO_VALUE, cursor.tag);
        if (!is_among(cursor.tag, header_tags))
            is_in_body = 1;
        else if (is_in_body)
            return refuse(&cursor, REASON_OUT_OF_ORDER, cursor.tag);
        if (!advance(&cursor))
            return 0;
    }
    return !PyErr_Occurred();
}

/* The cursor gets a tuple of its own, which the app's validators cannot change. The caller releases it. */
static int open_cursor(struct cursor *cursor, PyObject *fields, PyObject *invalid)
{
    *cursor = (struct cursor){.fields = PySequence_Tuple(fields), .invalid = invalid};
    return cursor->fields && advance(cursor);
}

static PyObject *check_fix_order(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *fields, *header_tags, *invalid;
    if (!PyArg_ParseTuple(arguments, "OOO", &fields, &header_tags, &invalid))
        return NULL;
    struct cursor cursor;
    int is_in_order = open_cursor(&cursor, fields, invalid) && check_order(cursor, header_tags);
    Py_XDECREF(cursor.fields);
    return is_in_order ? Py_NewRef(Py_None) : NULL;
}

static PyObject *read_fix_message(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *layout, *fields, *invalid, *instance = NULL;
    if (!PyArg_ParseTuple(arguments, "OOO", &layout, &fields, &invalid))
        return NULL;
    struct cursor cursor;
    struct scope message = {0};
    if (open_cursor(&cursor, fields, invalid) && check_allowed(cursor, layout) && enter_scope(&message, layout, NULL))
        instance = new_instance_of(&cursor, &message);
    leave_scope(&message);
    Py_XDECREF(cursor.fields);
    return instance;
}

static PyObject *read_fix_value(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyObject *kind, *string;
    return PyArg_ParseTuple(arguments, "OU", &kind, &string) ? new_value(kind, string) : NULL;
}

static PyMethodDef functions[] = {
    {"check_fix_order", check_fix_order, METH_VARARGS,
     "(fields, header_tags, invalid): raise unless all have a tag and a value, and the header comes first."},
    {"read_fix_message", read_fix_message, METH_VARARGS, "(layout, fields, invalid): an instance of the layout's class."},
    {"read_fix_value", read_fix_value, METH_VARARGS, "(the kind of a Format, text): its value."},
    {0},
};

static int import_calendar(void)
{
    PyObject *module = PyImport_ImportModule("datetime");
    int is_found = module && (date_class = PyObject_GetAttrString(module, "date")) &&
                   (datetime_class = PyObject_GetAttrString(module, "datetime")) &&
                   (utc = PyObject_GetAttrString(module, "UTC")) &&
                   (one_second = PyObject_CallMethod(module, "timedelta", "ii", 0, 1));
    Py_XDECREF(module);
    return is_found;
}

int add_fix_reading(PyObject *module)
{
    return import_calendar() && (no_arguments = PyTuple_New(0)) && (allowed_name = PyUnicode_InternFromString("allowed")) &&
           (cls_name = PyUnicode_InternFromString("cls")) && (first_tag_name = PyUnicode_InternFromString("first_tag")) &&
           (tagged_name = PyUnicode_InternFromString("tagged")) && (tags_name = PyUnicode_InternFromString("tags")) &&
           PyModule_AddFunctions(module, functions) == 0;
}
