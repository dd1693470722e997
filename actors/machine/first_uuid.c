/* The first 128 bits that `random.Random(seed << 96 | index << 32 | ordinal)` gives, without that object.
 *
 * Most commands that use `context.rng` only draw one UUID, and nearly all of its cost is the seeding of the Mersenne
 * Twister. That is one long chain of dependent multiplications, so the CPU can work on those of the next ordinals in the
 * same time. Their results are kept for the commands that follow. A test compares this file with `random`.
 *
 * It also writes the text of a UUID, which each effect needs for its key.
 */
#include "transaction.h"

enum { STATE_WORDS = 624, MIDDLE = 397, KEY_WORDS_MAX = 5, LANES = 4, UUID_WORDS = 4 };

static struct {
    int is_filled;
    uint64_t seed, index;
    uint32_t first_ordinal, words[LANES][UUID_WORDS];
} recent;

static inline uint32_t spread(uint32_t word, uint32_t factor) { return (word ^ word >> 30) * factor; }

/* The state into which every key is mixed. */
static const uint32_t *initial_state(void)
{
    static uint32_t state[STATE_WORDS];
    if (!state[0]) {
        state[0] = 19650218;
        for (uint32_t at = 1; at < STATE_WORDS; at++)
            state[at] = spread(state[at - 1], 1812433253) + at;
    }
    return state;
}

static uint32_t output_of(uint32_t word, uint32_t next, uint32_t middle)
{
    uint32_t joined = (word & 0x80000000) | (next & 0x7fffffff);
    uint32_t output = middle ^ joined >> 1 ^ (joined & 1 ? 0x9908b0df : 0);
    output ^= output >> 11;
    output ^= output << 7 & 0x9d2c5680;
    output ^= output << 15 & 0xefc60000;
    return output ^ output >> 18;
}

/* Separate variables keep the lanes in scalar registers: without SSE4.1, a vector multiplication is slower. */
#define EACH_LANE(STEP) STEP(a, 0) STEP(b, 1) STEP(c, 2) STEP(d, 3)
#define MIX_KEY(word, lane) state[lane][at] = word = (BEFORE(lane) ^ spread(word, 1664525)) + key[part] + part + (part ? 0 : lane);
#define MIX_AGAIN(word, lane) state[lane][at] = word = (state[lane][at] ^ spread(word, 1566083941)) - at;

static void fill_recent(uint64_t seed, uint64_t index, uint32_t ordinal)
{
    const uint32_t key[KEY_WORDS_MAX] = {ordinal, (uint32_t)index, (uint32_t)(index >> 32), (uint32_t)seed, (uint32_t)(seed >> 32)};
    const uint32_t *initial = initial_state();
    uint32_t state[LANES][STATE_WORDS], key_words = KEY_WORDS_MAX, part = 0, at;
    uint32_t a = initial[0], b = a, c = a, d = a;
    while (key_words > 1 && !key[key_words - 1])
        key_words--;
    /* Both passes wrap around, past word 0. */
#define BEFORE(lane) initial[at]
    for (at = 1; at < STATE_WORDS; at++, part = part + 1 < key_words ? part + 1 : 0) {
        EACH_LANE(MIX_KEY)
    }
#undef BEFORE
#define BEFORE(lane) state[lane][at]
    at = 1;
    EACH_LANE(MIX_KEY)
    for (at = 2; at < STATE_WORDS; at++) {
        EACH_LANE(MIX_AGAIN)
    }
    at = 1;
    EACH_LANE(MIX_AGAIN)
    for (int lane = 0; lane < LANES; lane++) {
        state[lane][0] = 0x80000000;
        for (at = 0; at < UUID_WORDS; at++)
            recent.words[lane][at] = output_of(state[lane][at], state[lane][at + 1], state[lane][at + MIDDLE]);
    }
    recent.is_filled = 1;
    recent.seed = seed;
    recent.index = index;
    recent.first_ordinal = ordinal;
}

PyObject *first_uuid(PyObject *module, PyObject *const *arguments, Py_ssize_t count)
{
    (void)module;
    if (count != 3)
        return PyErr_Format(PyExc_TypeError, "it takes three arguments");
    uint64_t seed = PyLong_AsUnsignedLongLong(arguments[0]);
    uint64_t index = PyErr_Occurred() ? 0 : PyLong_AsUnsignedLongLong(arguments[1]);
    uint64_t ordinal = PyErr_Occurred() ? 0 : PyLong_AsUnsignedLongLong(arguments[2]);
    if (PyErr_Occurred() || ordinal > UINT32_MAX) {
        PyErr_Clear();
        Py_RETURN_NONE;
    }
    uint32_t lane = (uint32_t)ordinal % LANES, first_ordinal = (uint32_t)ordinal - lane;
    if (!recent.is_filled || recent.seed != seed || recent.index != index || recent.first_ordinal != first_ordinal)
        fill_recent(seed, index, first_ordinal);
    /* The limited API of 3.11 makes a large integer only from text. */
    enum { DIGITS = 8 * UUID_WORDS };
    uint32_t words[UUID_WORDS];
    char text[DIGITS + 1] = {0};
    memcpy(words, recent.words[lane], sizeof words);
    words[1] = (words[1] & 0x3fffffff) | 0x80000000; /* the variant */
    words[2] = (words[2] & 0xffff0fff) | 0x00004000; /* the version */
    for (int at = 0; at < DIGITS; at++)
        text[DIGITS - 1 - at] = "0123456789abcdef"[words[at / 8] >> at % 8 * 4 & 15];
    return PyLong_FromString(text, NULL, 16);
}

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
