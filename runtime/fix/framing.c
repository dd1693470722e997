/* frame_fix: puts the header and the checksum around the body of an outgoing FIX message.
 *
 * It computes dates itself, because the calendar functions of systems differ. tests/support/fix_engines/reference.py
 * has the same rules in Python.
 */
#include "fix_text.h"

enum { START_BYTES_MAX = 40 };  /* BeginString and BodyLength */
enum { OTHER_BYTES_MAX = 160 }; /* the tags, the number, the times and the checksum */

enum { TYPE, SENDER, TARGET, BODY, TEXTS }; /* the positions in `texts`, and their number */

struct outgoing {
    PyObject *texts[TEXTS]; /* as bytes; it owns them */
    long long number, time_ns, first_sent_ns;
    int is_resent, has_microseconds;
};

struct date {
    int64_t year, month, day;
};

/* Divide, and round toward minus infinity, as Python does. C rounds toward zero, which is wrong before 1970. */
static int64_t divide_down(int64_t dividend, int64_t divisor) { return dividend / divisor - (dividend % divisor < 0); }

/* Years are counted from March here, so that a leap day is the last of its year, and of its cycle. */
static struct date date_of(int64_t days_since_1970)
{
    enum { FROM_YEAR_0_TO_1970 = 719468, IN_400_YEARS = 146097, IN_100_YEARS = 36524, IN_4_YEARS = 1461, IN_A_YEAR = 365 };
    static const int month_days[] = {31, 30, 31, 30, 31, 31, 30, 31, 30, 31, 31, 29};
    int64_t days = days_since_1970 + FROM_YEAR_0_TO_1970;
    int64_t year = 400 * (days / IN_400_YEARS);
    days %= IN_400_YEARS;
    /* The last century of a cycle, and below the last year of four, have one day more. Without the
     * limit of 3, that leap day would begin a fifth. */
    int64_t centuries = Py_MIN(days / IN_100_YEARS, 3);
    days -= centuries * IN_100_YEARS;
    year += 100 * centuries + 4 * (days / IN_4_YEARS);
    days %= IN_4_YEARS;
    int64_t years = Py_MIN(days / IN_A_YEAR, 3);
    days -= years * IN_A_YEAR;
    int months = 0;
    while (days >= month_days[months])
        days -= month_days[months++];
    /* `months` counts from March, so 10 and 11 are January and February of the next calendar year. */
    int is_next_year = months >= 10;
    return (struct date){year + years + is_next_year, (months + 2) % 12 + 1, days + 1};
}

/* Each of these returns the end of what it has written. */

static char *put_bytes(char *to, const void *bytes, size_t length) { return (char *)memcpy(to, bytes, length) + length; }

static char *put_literal(char *to, const char *literal) { return put_bytes(to, literal, strlen(literal)); }

static char *put_text(char *to, PyObject *bytes) { return put_bytes(to, PyBytes_AsString(bytes), (size_t)Py_SIZE(bytes)); }

static char *put_number(char *to, const char *label, int64_t number, int width)
{
    return put_digits(put_literal(to, label), (uint64_t)number, width);
}

static char *put_timestamp(char *to, const char *label, int64_t time_ns, int has_microseconds)
{
    const int64_t us_per_s = 1000000, us_per_day = 86400 * us_per_s;
    int64_t time_us = divide_down(time_ns, 1000);
    int64_t days = divide_down(time_us, us_per_day);
    int64_t us_of_day = time_us - days * us_per_day;
    int64_t second = us_of_day / us_per_s, fraction_us = us_of_day % us_per_s;
    struct date date = date_of(days);
    to = put_number(to, label, date.year, 4);
    to = put_number(to, "", date.month, 2);
    to = put_number(to, "", date.day, 2);
    to = put_number(to, "-", second / 3600, 2);
    to = put_number(to, ":", second / 60 % 60, 2);
    to = put_number(to, ":", second % 60, 2);
    return has_microseconds ? put_number(to, ".", fraction_us, 6) : put_number(to, ".", fraction_us / 1000, 3);
}

/* Write all that BodyLength counts: MsgType (35), MsgSeqNum (34), PossDupFlag (43), SenderCompID (49), SendingTime
 * (52), TargetCompID (56), OrigSendingTime (122), and the body. \001 is the delimiter. */
static char *put_content(char *to, const struct outgoing *message)
{
    to = put_literal(to, "35=");
    to = put_text(to, message->texts[TYPE]);
    to = put_number(to, "\00134=", message->number, 1);
    if (message->is_resent)
        to = put_literal(to, "\00143=Y");
    to = put_literal(to, "\00149=");
    to = put_text(to, message->texts[SENDER]);
    to = put_timestamp(to, "\00152=", message->time_ns, message->has_microseconds);
    to = put_literal(to, "\00156=");
    to = put_text(to, message->texts[TARGET]);
    if (message->is_resent)
        to = put_timestamp(to, "\001122=", message->first_sent_ns, message->has_microseconds);
    to = put_literal(to, "\001");
    return put_text(to, message->texts[BODY]);
}

/* Write BeginString and BodyLength so that they end where the content begins. Returns where they begin. */
static char *put_start_before(char *content, const char *content_end)
{
    char start[START_BYTES_MAX];
    char *end = put_number(start, "8=FIX.4.4\0019=", content_end - content, 1);
    end = put_literal(end, "\001");
    size_t length = (size_t)(end - start);
    return memcpy(content - length, start, length);
}

static PyObject *new_framed(const struct outgoing *message)
{
    size_t capacity = START_BYTES_MAX + OTHER_BYTES_MAX;
    for (int at = 0; at < TEXTS; at++)
        capacity += (size_t)Py_SIZE(message->texts[at]);
    char *buffer = PyMem_Malloc(capacity);
    if (!buffer)
        return PyErr_NoMemory();
    /* BodyLength is known only once the content is written, so leave room for it at the front. */
    char *content = buffer + START_BYTES_MAX;
    char *end = put_content(content, message);
    char *start = put_start_before(content, end);
    end = put_number(end, "10=", checksum_of(start, end), 3);
    end = put_literal(end, "\001");
    PyObject *framed = PyBytes_FromStringAndSize(start, end - start);
    PyMem_Free(buffer);
    return framed;
}

static PyObject *frame_fix(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    struct outgoing message = {0};
    PyObject *texts[TEXTS], *first_sent_ns = Py_None;
    if (!PyArg_ParseTuple(arguments, "ULUULU|Op", &texts[TYPE], &message.number, &texts[SENDER], &texts[TARGET],
                          &message.time_ns, &texts[BODY], &first_sent_ns, &message.has_microseconds))
        return NULL;
    if (message.number < 0)
        return PyErr_Format(PyExc_ValueError, "a message cannot have the number %lld", message.number);
    message.is_resent = first_sent_ns != Py_None;
    if (message.is_resent)
        message.first_sent_ns = PyLong_AsLongLong(first_sent_ns);
    for (int at = 0; at < TEXTS && !PyErr_Occurred(); at++)
        message.texts[at] = PyUnicode_AsLatin1String(texts[at]);
    PyObject *framed = PyErr_Occurred() ? NULL : new_framed(&message);
    for (int at = 0; at < TEXTS; at++)
        Py_XDECREF(message.texts[at]);
    return framed;
}

static PyMethodDef functions[] = {
    {"frame_fix", frame_fix, METH_VARARGS,
     "(type, number, sender, target, time_ns, body, first_sent_ns=None, microseconds=False): a whole message. With "
     "first_sent_ns, it is marked as a possible duplicate."},
    {0},
};

int add_fix_framing(PyObject *module) { return PyModule_AddFunctions(module, functions) == 0; }
