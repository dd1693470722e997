/* Implements `random()` and `getrandbits()` for a Random in the state (stored_random.py).
 *
 * CPython's generator keeps its state in a C struct, so a rollback could not take back a draw. The stand-in keeps
 * the same state in two attributes, whose writes are logged like any others: `words`, a bytes object, and
 * `position`, the index of the next word. Most draws only replace `position`.
 *
 * The algorithm is the Mersenne Twister MT19937, whose published constants appear below. Invariant: with the same
 * seed, it draws exactly the numbers that `random.Random` draws.
 */
#include "graph.h"

#define FAST(function) ((PyCFunction)(void (*)(void))(function))

/* WORDS and MIDDLE are the parameters n and m of MT19937. */
enum { WORDS = 624, MIDDLE = 397, WORD_BYTES = 4, WORD_BITS = 32 };

static PyObject *words_name, *position_name;

/* Return one word of the state. The words are stored in little-endian order on every machine. */
static uint32_t word_at(const uint8_t *words, size_t at)
{
    const uint8_t *bytes = words + at * WORD_BYTES;
    return bytes[0] | (uint32_t)bytes[1] << 8 | (uint32_t)bytes[2] << 16 | (uint32_t)bytes[3] << 24;
}

/* Return the next WORDS words as a new bytes object. The former one stays intact for a rollback. */
static PyObject *twisted(PyObject *former)
{
    PyObject *new_words = PyBytes_FromStringAndSize(PyBytes_AS_STRING(former), WORDS * WORD_BYTES);
    uint8_t *words = new_words ? (uint8_t *)PyBytes_AS_STRING(new_words) : NULL;
    for (size_t at = 0; words && at < WORDS; at++) {
        uint32_t joined = (word_at(words, at) & 0x80000000) | (word_at(words, (at + 1) % WORDS) & 0x7fffffff);
        uint32_t word = word_at(words, (at + MIDDLE) % WORDS) ^ joined >> 1 ^ (joined & 1 ? 0x9908b0df : 0);
        for (size_t byte = 0; byte < WORD_BYTES; byte++)
            words[at * WORD_BYTES + byte] = (uint8_t)(word >> 8 * byte);
    }
    return new_words;
}

/* Turn a word of the state into a word of output. */
static uint32_t tempered(uint32_t word)
{
    word ^= word >> 11;
    word ^= word << 7 & 0x9d2c5680;
    word ^= word << 15 & 0xefc60000;
    return word ^ word >> 18;
}

/* Set an attribute. This steals the reference to the value, which is NULL if making it has failed. */
static int store(PyObject *attributes, PyObject *name, PyObject *new_value)
{
    int done = new_value && PyDict_SetItem(attributes, name, new_value) == 0;
    Py_XDECREF(new_value);
    return done;
}

/* Draw `count` words, and advance the generator's attributes. */
static int draw_words(PyObject *generator, uint32_t *drawn, size_t count)
{
    PyObject *attributes = attributes_of(generator);
    PyObject *words = PyDict_GetItemWithError(attributes, words_name), *stored = PyDict_GetItemWithError(attributes, position_name);
    size_t position = stored && PyLong_CheckExact(stored) ? PyLong_AsSize_t(stored) : SIZE_MAX;
    if (position > WORDS || !words || !PyBytes_CheckExact(words) || Py_SIZE(words) != WORDS * WORD_BYTES) {
        PyErr_SetString(PyExc_TypeError, "the state of a stored Random was overwritten: seed it again");
        return 0;
    }
    for (size_t at = 0; at < count; at++) {
        if (position == WORDS) {
            words = twisted(words);
            if (!store(attributes, words_name, words))
                return 0;
            position = 0;
        }
        drawn[at] = tempered(word_at((uint8_t *)PyBytes_AS_STRING(words), position));
        position++;
        /* Older rules logged a change for each word, which counts toward a command's limit of changes. */
        int is_stored = at + 1 == count || (active_log && !active_log->follows_builtins);
        if (is_stored && !store(attributes, position_name, PyLong_FromSize_t(position)))
            return 0;
    }
    return 1;
}

/* Join the upper 27 bits of one word and the upper 26 of the next into the 53 bits of a float, as CPython does. */
static PyObject *draw_float(PyObject *self, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    if (!is_called_with(0, count, names))
        return refuse_arguments(self, "_random_signature", arguments, count, names);
    uint32_t words[2];
    if (!draw_words(self, words, 2))
        return NULL;
    return PyFloat_FromDouble((double)((uint64_t)(words[0] >> 5) << 26 | words[1] >> 6) * 0x1p-53);
}

/* Draw up to 32 bits. Any other argument is left to Python. */
static PyObject *draw_bits(PyObject *self, PyObject *const *arguments, Py_ssize_t count, PyObject *names)
{
    if (!is_called_with(1, count, names))
        return refuse_arguments(self, "_getrandbits_signature", arguments, count, names);
    int overflows;
    long bits = PyLong_CheckExact(arguments[0]) ? PyLong_AsLongAndOverflow(arguments[0], &overflows) : 0;
    if (bits < 1 || bits > WORD_BITS)
        return PyObject_CallMethod(self, "_draw_many_bits", "(O)", arguments[0]);
    uint32_t word;
    return draw_words(self, &word, 1) ? PyLong_FromUnsignedLong(word >> (WORD_BITS - bits)) : NULL;
}

static PyObject *add_draws(PyObject *Py_UNUSED(module), PyObject *class)
{
    static PyMethodDef methods[] = {
        {"random", FAST(draw_float), METH_FASTCALL | METH_KEYWORDS, "Draw a float from 0 up to 1, as a Random does."},
        {"getrandbits", FAST(draw_bits), METH_FASTCALL | METH_KEYWORDS, "Draw an int with so many random bits, as a Random does."},
    };
    if (!PyType_Check(class) || !((PyTypeObject *)class)->tp_dictoffset)
        return PyErr_Format(PyExc_TypeError, "it takes a class whose instances have attributes");
    for (size_t at = 0; at < Py_ARRAY_LENGTH(methods); at++) {
        PyObject *new_method = PyDescr_NewMethod((PyTypeObject *)class, &methods[at]);
        int done = new_method && PyObject_SetAttrString(class, methods[at].ml_name, new_method) == 0;
        Py_XDECREF(new_method);
        if (!done)
            return NULL;
    }
    return Py_NewRef(class);
}

int add_random_draws(PyObject *module)
{
    static PyMethodDef functions[] = {
        {"add_draws", add_draws, METH_O, "(class): give it the methods `random` and `getrandbits`, and return it."},
        {NULL, NULL, 0, NULL},
    };
    words_name = PyUnicode_InternFromString("words");
    position_name = PyUnicode_InternFromString("position");
    return words_name && position_name && PyModule_AddFunctions(module, functions) == 0;
}
