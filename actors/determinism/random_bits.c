/* Draws the numbers of a `SecureRandom` (secure_random.py) from its blocks, without a call of Python for each number.
 *
 * Python computes the blocks, and defines how their bytes become numbers. A test compares the two.
 */
#include "handler_calls.h"

enum { BLOCK_BYTES = 64, FLOAT_BITS = 53 };

/* A stream of random bytes. `blocks` counts the blocks so far, and the last `unused` bytes of `block` come next. */
struct random_bits {
    PyObject_HEAD
    PyObject *block_at; /* a function of the block's number; it does not refer back to this */
    size_t blocks, unused;
    uint8_t block[BLOCK_BYTES];
};

/* Get the next block from Python. Like the functions below, it returns 0 with an exception set. */
static int refill(struct random_bits *self)
{
    PyObject *new_block = PyObject_CallFunction(self->block_at, "n", (Py_ssize_t)self->blocks);
    if (!new_block)
        return 0;
    int is_block = PyBytes_Check(new_block) && PyBytes_Size(new_block) == BLOCK_BYTES;
    if (is_block) {
        memcpy(self->block, PyBytes_AsString(new_block), BLOCK_BYTES);
        self->blocks++;
        self->unused = BLOCK_BYTES;
    } else {
        PyErr_Format(PyExc_ValueError, "a block has %d bytes", BLOCK_BYTES);
    }
    Py_DECREF(new_block);
    return is_block;
}

static int take_bytes(struct random_bits *self, uint8_t *bytes, size_t length)
{
    for (size_t at = 0; at < length; at++) {
        if (!self->unused && !refill(self))
            return 0;
        bytes[at] = self->block[BLOCK_BYTES - self->unused--];
    }
    return 1;
}

/* Take a number of at most 64 bits. It uses up whole bytes, and drops the surplus low bits. */
static int take_word(struct random_bits *self, size_t bits, uint64_t *word)
{
    uint8_t bytes[sizeof *word];
    size_t length = (bits + 7) / 8;
    if (!take_bytes(self, bytes, length))
        return 0;
    *word = 0;
    for (size_t at = 0; at < length; at++)
        *word |= (uint64_t)bytes[at] << 8 * at;
    *word >>= 8 * length - bits;
    return 1;
}

/* Take a number of more than 64 bits, in the same way as `take_word`. */
static PyObject *take_large_number(struct random_bits *self, size_t bits)
{
    size_t length = (bits + 7) / 8;
    PyObject *new_bytes = PyBytes_FromStringAndSize(NULL, (Py_ssize_t)length);
    PyObject *new_whole = NULL;
    if (new_bytes && take_bytes(self, (uint8_t *)PyBytes_AsString(new_bytes), length))
        new_whole = PyObject_CallMethod((PyObject *)&PyLong_Type, "from_bytes", "Os", new_bytes, "little");
    PyObject *new_number = new_whole ? PyObject_CallMethod(new_whole, "__rshift__", "i", (int)(8 * length - bits)) : NULL;
    Py_XDECREF(new_whole);
    Py_XDECREF(new_bytes);
    return new_number;
}

static PyObject *getrandbits(PyObject *object, PyObject *count)
{
    struct random_bits *self = (struct random_bits *)object;
    Py_ssize_t bits = PyNumber_AsSsize_t(count, PyExc_OverflowError);
    if (bits < 0)
        return PyErr_Occurred() ? NULL : PyErr_Format(PyExc_ValueError, "number of bits must be non-negative");
    if (bits > 64)
        return take_large_number(self, (size_t)bits);
    uint64_t word;
    return take_word(self, (size_t)bits, &word) ? PyLong_FromUnsignedLongLong(word) : NULL;
}

static PyObject *random_float(PyObject *object, PyObject *unused)
{
    (void)unused;
    uint64_t word;
    if (!take_word((struct random_bits *)object, FLOAT_BITS, &word))
        return NULL;
    return PyFloat_FromDouble((double)word / (double)(UINT64_C(1) << FLOAT_BITS));
}

static PyObject *random_bits_new(PyTypeObject *type, PyObject *arguments, PyObject *names)
{
    (void)names;
    PyObject *block_at;
    struct random_bits *self = PyArg_ParseTuple(arguments, "O", &block_at) ? new_instance(type) : NULL;
    if (self)
        self->block_at = Py_NewRef(block_at);
    return (PyObject *)self;
}

static void random_bits_end(PyObject *object)
{
    Py_XDECREF(((struct random_bits *)object)->block_at);
    end_instance(object);
}

int add_random_bits(PyObject *module)
{
    static PyMethodDef methods[] = {
        {"getrandbits", getrandbits, METH_O, "(k): an integer of k bits."},
        {"random", random_float, METH_NOARGS, "A float that is at least 0 and less than 1."},
        {NULL, NULL, 0, NULL},
    };
    static PyType_Slot parts[] = {
        {Py_tp_doc, "(function from a number to a block of 64 bytes): the numbers in those blocks."},
        {Py_tp_new, random_bits_new},
        {Py_tp_dealloc, random_bits_end},
        {Py_tp_methods, methods},
        {0, NULL},
    };
    static PyType_Spec spec = {"leftfold.actors._native.RandomBits", sizeof(struct random_bits), 0, Py_TPFLAGS_DEFAULT, parts};
    PyObject *new_type = PyType_FromSpec(&spec);
    int done = new_type && PyModule_AddType(module, (PyTypeObject *)new_type) == 0;
    Py_XDECREF(new_type);
    return done;
}
