/* Lets another zone answer in place of a ZoneInfo, so that every replica uses the time zone rules that the log
 * holds, and not those of its own system. logged_zones.py chooses that other zone.
 *
 * As in handler_calls.c, a method is intercepted in its PyMethodDef. The choice runs with interception off and with
 * its own room on the stack. Only the first choice for a zone reads a file, and the handler must not notice a
 * difference.
 */
#include "logged_zones.h"
#include "handler_calls.h"

#include <datetime.h>

static PyObject *rules_of, *check_name, *plain_replace, *tzinfo_keyword;
static PyCMethod original_utcoffset, original_dst, original_tzname;
static PyCFunction original_fromutc;
static newfunc original_new;

/* Return the zone that answers in place of this one. */
static PyObject *new_rules_of(PyObject *zone) { return call_unintercepted(rules_of, PyTuple_Pack(1, zone), NULL); }

/* Call the original of a method on the zone that answers. */
static PyObject *ask(PyCMethod original, PyObject *zone, PyTypeObject *class, PyObject *const *arguments, Py_ssize_t count,
                     PyObject *names)
{
    PyObject *new_rules = new_rules_of(zone);
    PyObject *new_answer = new_rules ? original(new_rules, class, arguments, count, names) : NULL;
    Py_XDECREF(new_rules);
    return new_answer;
}

static PyObject *utcoffset(PyObject *zone, PyTypeObject *class, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    return ask(original_utcoffset, zone, class, arguments, count, names);
}

static PyObject *dst(PyObject *zone, PyTypeObject *class, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    return ask(original_dst, zone, class, arguments, count, names);
}

static PyObject *zone_name(PyObject *zone, PyTypeObject *class, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    return ask(original_tzname, zone, class, arguments, count, names);
}

/* Return the datetime with this zone as its tzinfo. This uses `datetime.replace`, and not a subclass's own
 * `replace`, which may do more and which `astimezone` would not call. */
static PyObject *new_in_zone(PyObject *moment, PyObject *zone)
{
    if (PyDateTime_Check(moment) && PyDateTime_DATE_GET_TZINFO(moment) == zone)
        return Py_NewRef(moment);
    PyObject *arguments[] = {moment, zone};
    return PyObject_Vectorcall(plain_replace, arguments, 1, tzinfo_keyword);
}

/* Replace `ZoneInfo.fromutc`. A zone converts only datetimes that have it as their tzinfo, so the datetime is moved
 * to the zone that answers, and back afterwards. */
static PyObject *fromutc(PyObject *zone, PyObject *moment)
{
    if (!PyDateTime_Check(moment) || PyDateTime_DATE_GET_TZINFO(moment) != zone)
        return original_fromutc(zone, moment);
    PyObject *new_rules = new_rules_of(zone);
    PyObject *new_utc = new_rules ? new_in_zone(moment, new_rules) : NULL;
    PyObject *new_local = new_utc ? original_fromutc(new_rules, new_utc) : NULL;
    PyObject *new_result = new_local ? new_in_zone(new_local, zone) : NULL;
    Py_XDECREF(new_local);
    Py_XDECREF(new_utc);
    Py_XDECREF(new_rules);
    return new_result;
}

/* Replace `ZoneInfo.__new__`. In a handler, the name is checked first, since ZoneInfo's cache may hold a zone that
 * only this system has. */
static PyObject *new_zone(PyTypeObject *class, PyObject *arguments, PyObject *named)
{
    Py_ssize_t count = PyTuple_GET_SIZE(arguments) + (named ? PyDict_GET_SIZE(named) : 0);
    if (running_mode() && count == 1) {
        PyObject *new_none = call_unintercepted(check_name, Py_NewRef(arguments), named);
        if (!new_none)
            return NULL;
        Py_DECREF(new_none);
    }
    return original_new(class, arguments, named);
}

static PyMethodDef *method_of(PyTypeObject *class, const char *name, int flags)
{
    for (PyMethodDef *method = class->tp_methods; method && method->ml_name; method++)
        if (strcmp(method->ml_name, name) == 0 && method->ml_flags == flags)
            return method;
    PyErr_Format(PyExc_RuntimeError, "this Python's ZoneInfo has an unexpected method %s", name);
    return NULL;
}

#define CAST(type, function) ((type)(void (*)(void))(function))

/* Replace `utcoffset`, `dst` or `tzname`, and store its C function in `original`. */
static int replace_question(PyTypeObject *class, const char *name, PyCMethod substitute, PyCMethod *original)
{
    PyMethodDef *method = method_of(class, name, METH_METHOD | METH_FASTCALL | METH_KEYWORDS);
    if (!method)
        return 0;
    *original = CAST(PyCMethod, method->ml_meth);
    method->ml_meth = CAST(PyCFunction, substitute);
    return 1;
}

static int replace_methods(PyTypeObject *class)
{
    PyMethodDef *conversion = method_of(class, "fromutc", METH_O);
    if (!conversion)
        return 0;
    original_fromutc = conversion->ml_meth;
    conversion->ml_meth = fromutc;
    original_new = class->tp_new;
    class->tp_new = new_zone;
    return replace_question(class, "utcoffset", utcoffset, &original_utcoffset) &&
           replace_question(class, "dst", dst, &original_dst) && replace_question(class, "tzname", zone_name, &original_tzname);
}

/* divert_zones(ZoneInfo, rules_of, check_name): divert all zones from now on. */
static PyObject *divert_zones(PyObject *Py_UNUSED(module), PyObject *arguments)
{
    PyTypeObject *class;
    PyObject *choose, *check;
    if (!PyArg_ParseTuple(arguments, "O!OO", &PyType_Type, &class, &choose, &check))
        return NULL;
    Py_XSETREF(rules_of, Py_NewRef(choose));
    Py_XSETREF(check_name, Py_NewRef(check));
    if (!original_new && !replace_methods(class))
        return NULL;
    Py_RETURN_NONE;
}

int add_logged_zones(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"divert_zones", divert_zones, METH_VARARGS, "(ZoneInfo, rules_of, check_name): see logged_zones.py."},
        {NULL, NULL, 0, NULL},
    };
    PyDateTime_IMPORT;
    if (!PyDateTimeAPI)
        return 0;
    plain_replace = PyObject_GetAttrString((PyObject *)PyDateTimeAPI->DateTimeType, "replace");
    tzinfo_keyword = Py_BuildValue("(N)", PyUnicode_InternFromString("tzinfo"));
    return plain_replace && tzinfo_keyword && PyModule_AddFunctions(module, functions) == 0;
}
