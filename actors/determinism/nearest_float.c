/* Proves, in a few nanoseconds, that a result of the C library is the float nearest to the exact value.
 *
 * C libraries differ in the last bit of functions such as `exp`, so handlers get the nearest float instead, which
 * portable_math.py computes slowly. But the library's result is that float in about 999 cases of 1,000, and can be
 * used if this is proved. The proof estimates the exact value as the sum of two floats, with a bound on the error,
 * and succeeds only if that whole interval rounds to the result. A failed proof costs time, and changes nothing.
 *
 * The bounds assume IEEE arithmetic without fused operations, hence -ffp-contract=off in the build.
 */
#include "nearest_float.h"

#include <float.h>
#include <math.h>

/* A double-double: the number high + low, where low is below the last bit of high. */
struct wide {
    double high, low;
};

/* The distance between two entries of a table below, as the sum of three floats. The first has 26 bits, so that its
 * multiples are exact. */
struct step {
    double parts[3];
};

enum { EXP_STEPS = 256, QUARTER_STEPS = 128 };

/* portable_math.tables() computes these, in this order, and set_float_tables copies them here. */
static struct {
    struct step exp_step, angle_step; /* log(2) / EXP_STEPS, and pi / 2 / QUARTER_STEPS */
    struct wide log_of_2, log_of_10;
    struct wide powers[EXP_STEPS];         /* exp(n * exp_step) */
    struct wide sines[QUARTER_STEPS + 1]; /* sin(n * angle_step) */
} tables;
static int has_tables;

/* Within these limits nothing below overflows or underflows, and an angle has fewer than 2 ** 24 steps. */
#define MAGNITUDE_MIN 0x1p-300
#define MAGNITUDE_MAX 0x1p300
#define EXPONENT_MAX 600.0
#define ANGLE_MAX 200000.0

/* Arithmetic with an error of at most 2 ** -102 of the operands */

/* Add two floats without any error (Knuth's TwoSum). */
static inline struct wide exact_sum(double a, double b)
{
    double sum = a + b, b_part = sum - a;
    return (struct wide){sum, (a - (sum - b_part)) + (b - b_part)};
}

/* Keep the first 26 significant bits, so that the product of two such halves is exact. */
static inline double upper_half(double x)
{
    uint64_t bits;
    memcpy(&bits, &x, sizeof bits);
    bits &= ~(uint64_t)0 << 27;
    memcpy(&x, &bits, sizeof x);
    return x;
}

/* Multiply two floats, and recover the rounding error from the products of their halves (Dekker's method). */
static inline struct wide product(double a, double b)
{
    double a1 = upper_half(a), a2 = a - a1, b1 = upper_half(b), b2 = b - b1, rounded = a * b;
    return (struct wide){rounded, ((a1 * b1 - rounded) + a1 * b2 + a2 * b1) + a2 * b2};
}

/* Convert a float to a double-double. */
static inline struct wide widened(double x) { return (struct wide){x, 0}; }

static inline struct wide negated(struct wide a) { return (struct wide){-a.high, -a.low}; }

static inline struct wide plus(struct wide a, struct wide b)
{
    struct wide sum = exact_sum(a.high, b.high);
    return exact_sum(sum.high, sum.low + (a.low + b.low));
}

static inline struct wide times(struct wide a, struct wide b)
{
    struct wide result = product(a.high, b.high);
    result.low += a.high * b.low + a.low * b.high;
    return result;
}

static inline double power_of_2(int64_t exponent)
{
    uint64_t bits = (uint64_t)(exponent + 1023) << 52;
    double x;
    memcpy(&x, &bits, sizeof x);
    return x;
}

/* Return x minus the nearest multiple of the step, and set `steps` to the number of steps in that multiple. */
static inline struct wide reduced(struct wide x, const struct step *step, int64_t *steps)
{
    /* Adding and subtracting `rounder` rounds to an integer, since a float of that size has no fraction. */
    const double rounder = 0x1.8p52, *parts = step->parts;
    double count = (x.high / parts[0] + rounder) - rounder;
    struct wide second = product(count, parts[1]), rest = exact_sum(x.high - count * parts[0], -second.high);
    *steps = (int64_t)count;
    return exact_sum(rest.high, rest.low + (x.low - second.low - count * parts[2]));
}

/* Estimates */

/* exp(x) = scale * (base + excess). The error is below 2 ** -71 of the excess, plus 2 ** -100 if x was reduced.
 * The base is a table entry, and the excess is small. They are not added here, because `logarithm` subtracts the base
 * first, which preserves the digits of a result near zero. */
struct exponential {
    double scale;
    struct wide base, excess;
};

/* Estimate exp(x), as a table entry times a short Taylor series of the rest of x. */
static inline struct exponential exponential(struct wide x)
{
    int64_t steps;
    struct wide rest = reduced(x, &tables.exp_step, &steps), square = product(rest.high, rest.high);
    double t = rest.high;
    double tail = t * square.high * (1. / 6 + t * (1. / 24 + t * (1. / 120 + t * (1. / 720 + t * (1. / 5040)))));
    struct wide series = plus(rest, (struct wide){square.high / 2, square.low / 2 + t * rest.low + tail});
    /* EXP_STEPS is 2 ** 8, so the low 8 bits of `steps` select a table entry, and the others a power of 2. */
    struct wide base = tables.powers[steps & (EXP_STEPS - 1)];
    return (struct exponential){power_of_2(steps >> 8), base, times(base, series)};
}

/* One step of Newton's method from the library's logarithm. The relative error is below 2 ** -70; it is not a number if
 * the library was too far off for that. */
static inline struct wide logarithm(double x)
{
    double guess = log(x);
    struct exponential back = exponential(widened(guess));
    double scaled = x / back.scale;
    struct wide gap = plus(plus(widened(scaled), negated(back.base)), negated(back.excess));
    double correction = gap.high / scaled;
    return fabs(correction) <= 0x1p-50 * fabs(guess) ? (struct wide){guess, correction} : widened(NAN);
}

/* Return sin(steps * angle_step). The table has a quarter turn, and symmetry gives the rest. */
static inline struct wide table_sine(int64_t steps)
{
    int64_t within = steps & (2 * QUARTER_STEPS - 1);
    struct wide sine = tables.sines[within <= QUARTER_STEPS ? within : 2 * QUARTER_STEPS - within];
    return steps & 2 * QUARTER_STEPS ? negated(sine) : sine;
}

/* An angle, as a whole number of steps plus a small rest. The rest is given by its sine, and by its cosine minus 1. */
struct angle {
    int64_t steps;
    struct wide sine, cosine_excess;
};

static inline struct angle angle_of(double x)
{
    struct angle angle;
    struct wide rest = reduced(widened(x), &tables.angle_step, &angle.steps), square = times(rest, rest);
    double s = square.high;
    double odd_tail = -rest.high * s * (1. / 6 - s * (1. / 120 - s * (1. / 5040 - s * (1. / 362880))));
    double even_tail = s * s * (1. / 24 - s * (1. / 720 - s * (1. / 40320)));
    angle.sine = exact_sum(rest.high, (rest.low - rest.low * s / 2) + odd_tail);
    angle.cosine_excess = exact_sum(-s / 2, even_tail - square.low / 2);
    return angle;
}

/* Return the sine of the angle plus `quarters` quarter turns, so 1 gives the cosine. The error is below 2 ** -66 of the
 * result, plus 2 ** -108 if the angle was reduced. That bound is tight at ANGLE_MAX. */
static inline struct wide sine_of(const struct angle *angle, int quarters)
{
    int64_t steps = angle->steps + quarters * QUARTER_STEPS;
    struct wide sine = table_sine(steps), cosine = table_sine(steps + QUARTER_STEPS);
    return plus(sine, plus(times(cosine, angle->sine), times(sine, angle->cosine_excess)));
}

/* Proofs. Each `proves_` function takes the library's result and the arguments, and returns 1 if the result is
 * certainly the nearest float. `error` is always a bound on the relative error of the estimate. */

static inline int is_moderate(double x) { return fabs(x) >= MAGNITUDE_MIN && fabs(x) <= MAGNITUDE_MAX; }

/* Whether result + offset rounds to the result, even if the offset is wrong by this share of the result. */
static inline int is_close(double result, double offset, double error)
{
    double margin = error * fabs(result);
    return result + (offset + margin) == result && result + (offset - margin) == result;
}

static inline int rounds_to(double result, struct wide estimate, double error)
{
    return is_close(result, (estimate.high - result) + estimate.low, error);
}

/* Whether the result is nearest to numerator / denominator. */
static inline int is_quotient(double result, struct wide numerator, struct wide denominator, double error)
{
    struct wide gap = plus(numerator, negated(times(widened(result), denominator)));
    return is_close(result, gap.high / denominator.high, error);
}

static inline int is_exponential(double result, struct wide exponent, double error)
{
    if (!(fabs(exponent.high) <= EXPONENT_MAX))
        return 0;
    struct exponential power = exponential(exponent);
    return rounds_to(result / power.scale, plus(power.base, power.excess), error);
}

static int proves_exp(double result, const double *x) { return is_exponential(result, widened(*x), 0x1p-72); }

static int proves_pow(double result, const double *x)
{
    if (!is_moderate(x[0]) || !is_moderate(x[1]))
        return 0;
    struct wide exponent = times(logarithm(fabs(x[0])), widened(x[1]));
    return is_exponential(fabs(result), exponent, 0x1p-72 + 0x1p-69 * fabs(exponent.high));
}

static int proves_log(double result, const double *x) { return is_moderate(*x) && rounds_to(result, logarithm(*x), 0x1p-69); }

/* Python divides two logarithms, and so does portable_math.py. */
static int proves_log_to_base(double result, const double *x)
{
    double of_number = log(x[0]), of_base = log(x[1]);
    return proves_log(of_number, x) && proves_log(of_base, x + 1) && result == of_number / of_base;
}

static int proves_log2(double result, const double *x)
{
    return is_moderate(*x) && is_quotient(result, logarithm(*x), tables.log_of_2, 0x1p-69);
}

static int proves_log10(double result, const double *x)
{
    return is_moderate(*x) && is_quotient(result, logarithm(*x), tables.log_of_10, 0x1p-69);
}

static inline int is_angle(double x) { return fabs(x) >= MAGNITUDE_MIN && fabs(x) <= ANGLE_MAX; }

/* Return a bound on the relative error of a sine or a cosine of x. Reducing a large angle adds an absolute error, which
 * matters where the sine is near zero. The second term is a generous bound on that error, divided by the sine to make
 * it relative. */
static inline double sine_error(double x, double sine) { return 0x1p-66 + (fabs(x) > 1 ? 0x1p-104 * fabs(x) / fabs(sine) : 0); }

static inline int is_sine(double result, double x, int quarters)
{
    if (!is_angle(x))
        return 0;
    struct angle angle = angle_of(x);
    return rounds_to(result, sine_of(&angle, quarters), sine_error(x, result));
}

static int proves_sin(double result, const double *x) { return is_sine(result, *x, 0); }

static int proves_cos(double result, const double *x) { return is_sine(result, *x, 1); }

static int proves_tan(double result, const double *x)
{
    if (!is_angle(*x))
        return 0;
    struct angle angle = angle_of(*x);
    struct wide sine = sine_of(&angle, 0), cosine = sine_of(&angle, 1);
    return is_quotient(result, sine, cosine, sine_error(*x, sine.high) + sine_error(*x, cosine.high));
}

/* Rotate the point back by the result. The angle that remains is the result's error, and is so small that it equals
 * its tangent, across / along. */
static int proves_atan2(double result, const double *point)
{
    double y = point[0], x = point[1];
    if (!is_moderate(x) || !is_moderate(y) || !is_angle(result) || signbit(result) != signbit(y))
        return 0;
    struct angle angle = angle_of(result);
    struct wide sine = sine_of(&angle, 0), cosine = sine_of(&angle, 1);
    struct wide across = plus(times(widened(y), cosine), negated(times(widened(x), sine)));
    double along = x * cosine.high + y * sine.high;
    return along > 0 && is_close(result, across.high / along, 0x1p-65);
}

static int proves_atan(double result, const double *x) { return proves_atan2(result, (double[]){*x, 1}); }

/* For handler_calls.c */

struct float_function {
    const char *name;
    int (*proves[2])(double result, const double *arguments); /* for one argument, and for two */
};

static const struct float_function functions[] = {
    {"pow", {NULL, proves_pow}},     {"exp", {proves_exp, NULL}},     {"log", {proves_log, proves_log_to_base}},
    {"log2", {proves_log2, NULL}},   {"log10", {proves_log10, NULL}}, {"sin", {proves_sin, NULL}},
    {"cos", {proves_cos, NULL}},     {"tan", {proves_tan, NULL}},     {"atan", {proves_atan, NULL}},
    {"atan2", {NULL, proves_atan2}},
};
const struct float_function *const FLOAT_POWER = &functions[0];

const struct float_function *float_function_named(const char *name)
{
    for (size_t at = 0; at < sizeof functions / sizeof *functions; at++)
        if (strcmp(functions[at].name, name) == 0)
            return &functions[at];
    return NULL;
}

int read_floats(PyObject *const *arguments, Py_ssize_t count, double floats[static 2])
{
    if (count < 1 || count > 2)
        return 0;
    for (Py_ssize_t at = 0; at < count; at++) {
        int is_large = 0;
        if (PyFloat_CheckExact(arguments[at])) {
            floats[at] = PyFloat_AsDouble(arguments[at]);
            continue;
        }
        if (!PyLong_CheckExact(arguments[at]))
            return 0;
        floats[at] = (double)PyLong_AsLongLongAndOverflow(arguments[at], &is_large);
        if (is_large || fabs(floats[at]) >= 0x1p53)
            return 0;
    }
    return 1;
}

int is_nearest(const struct float_function *function, const double *arguments, Py_ssize_t count, double result)
{
    if (FLT_EVAL_METHOD != 0 || !has_tables || !function->proves[count - 1])
        return 0;
    /* The C standard fixes the results for zeros, and portable_math.py leaves them alone. The exception is a logarithm
     * to a base, which portable_math.py always computes as the quotient of two of its own logarithms. */
    if (result == 0 || arguments[0] == 0 || arguments[count - 1] == 0)
        return function->proves[count - 1] != proves_log_to_base;
    return isfinite(result) && function->proves[count - 1](result, arguments);
}

static PyObject *set_float_tables(PyObject *module, PyObject *floats)
{
    (void)module;
    if (!PyBytes_Check(floats) || PyBytes_Size(floats) != sizeof tables)
        return PyErr_Format(PyExc_ValueError, "the tables take %zu bytes", sizeof tables);
    memcpy(&tables, PyBytes_AsString(floats), sizeof tables);
    has_tables = 1;
    Py_RETURN_NONE;
}

static PyObject *proves_nearest(PyObject *module, PyObject *arguments)
{
    (void)module;
    const char *name;
    double result, floats[2];
    if (!PyArg_ParseTuple(arguments, "sdd|d", &name, &result, &floats[0], &floats[1]))
        return NULL;
    const struct float_function *function = float_function_named(name);
    return PyBool_FromLong(function && is_nearest(function, floats, PyTuple_Size(arguments) - 2, result));
}

static PyMethodDef methods[] = {
    {"set_float_tables", set_float_tables, METH_O, "(bytes): until then, no proof succeeds."},
    {"proves_nearest", proves_nearest, METH_VARARGS, "(name in `math`, result, *arguments): whether the proof succeeds."},
    {NULL, NULL, 0, NULL},
};

int add_nearest_float(PyObject *module) { return PyModule_AddFunctions(module, methods) == 0; }
