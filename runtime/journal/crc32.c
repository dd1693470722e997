/* crc32: computes the CRC-32 of zlib and Ethernet, the checksum of the journal's records.
 *
 * The CRC of a message is the remainder of its polynomial over GF(2), divided by Ethernet's
 * polynomial. The portable code divides eight bytes at a time, by tables (slicing-by-8).
 *
 * On x86-64 with PCLMULQDQ, long messages are folded first (Gopal et al., "Fast CRC Computation for
 * Generic Polynomials Using PCLMULQDQ Instruction", Intel 2009): 64 bytes are multiplied by
 * x^512 modulo the polynomial and added to the next 64 bytes, which does not change the remainder.
 * In the end 16 bytes are left, and the portable code divides them.
 */
#include "crc32.h"

#include <string.h>

enum { SLICES = 8 };

/* table[n][b] is the remainder of the byte b followed by n zero bytes. */
static uint32_t table[SLICES][256];

__attribute__((constructor)) static void fill_table(void)
{
    for (uint32_t byte = 0; byte < 256; byte++) {
        uint32_t crc = byte;
        for (int bit = 0; bit < 8; bit++)
            crc = crc & 1 ? crc >> 1 ^ 0xedb88320U : crc >> 1;
        table[0][byte] = crc;
    }
    for (uint32_t byte = 0; byte < 256; byte++)
        for (int slice = 1; slice < SLICES; slice++)
            table[slice][byte] =
                table[slice - 1][byte] >> 8 ^ table[0][table[slice - 1][byte] & 255];
}

/* The portable division. `crc` is the remainder so far, without the inversions of crc32_of. */
static uint32_t divide(uint32_t crc, const uint8_t *bytes, uint64_t size)
{
    for (; size >= 8; bytes += 8, size -= 8) {
        uint64_t word;
        memcpy(&word, bytes, sizeof word);
        word ^= crc;
        crc = 0;
        for (int slice = 0; slice < SLICES; slice++)
            crc ^= table[SLICES - 1 - slice][word >> 8 * slice & 255];
    }
    for (; size; size--)
        crc = crc >> 8 ^ table[0][(crc ^ *bytes++) & 255];
    return crc;
}

#if defined(__x86_64__)
#include <immintrin.h>

enum { FOLDED_BYTES = 64, LANES = 4, LANE_BYTES = 16 };

/* Fold a lane into the next: multiply both halves by the constants for the distance, and add. */
__attribute__((target("pclmul"))) static __m128i fold(__m128i lane, __m128i distance, __m128i next)
{
    __m128i low = _mm_clmulepi64_si128(lane, distance, 0x00),
            high = _mm_clmulepi64_si128(lane, distance, 0x11);
    return _mm_xor_si128(next, _mm_xor_si128(low, high));
}

static __m128i lane_at(const uint8_t *bytes) { return _mm_loadu_si128((const __m128i *)bytes); }

/* Like `divide`, but by folding. `size` is a multiple of FOLDED_BYTES and not 0. */
__attribute__((target("pclmul"))) static uint32_t divide_folded(uint32_t crc, const uint8_t *bytes,
                                                                uint64_t size)
{
    /* x^(512+32) and x^(512-32), then x^(128+32) and x^(128-32), each modulo the polynomial, with
     * the bits reversed. */
    const __m128i by_64_bytes = _mm_set_epi64x(0x1c6e41596, 0x154442bd4);
    const __m128i by_16_bytes = _mm_set_epi64x(0x0ccaa009e, 0x1751997d0);
    __m128i lanes[LANES];
    for (int at = 0; at < LANES; at++)
        lanes[at] = lane_at(bytes + at * LANE_BYTES);
    lanes[0] = _mm_xor_si128(lanes[0], _mm_cvtsi32_si128((int)crc));
    while (size -= FOLDED_BYTES) {
        bytes += FOLDED_BYTES;
        for (int at = 0; at < LANES; at++)
            lanes[at] = fold(lanes[at], by_64_bytes, lane_at(bytes + at * LANE_BYTES));
    }
    for (int at = 1; at < LANES; at++)
        lanes[at] = fold(lanes[at - 1], by_16_bytes, lanes[at]);
    uint8_t left[LANE_BYTES];
    _mm_storeu_si128((__m128i *)left, lanes[LANES - 1]);
    return divide(0, left, sizeof left);
}

static int can_fold(void) { return __builtin_cpu_supports("pclmul"); }
#else
enum { FOLDED_BYTES = 64 };
static uint32_t divide_folded(uint32_t crc, const uint8_t *bytes, uint64_t size)
{
    return divide(crc, bytes, size);
}
static int can_fold(void) { return 0; }
#endif

uint32_t crc32_of(uint32_t crc, const uint8_t *bytes, uint64_t size)
{
    crc = ~crc;
    uint64_t folded = size - size % FOLDED_BYTES;
    if (folded && can_fold()) {
        crc = divide_folded(crc, bytes, folded);
        bytes += folded;
        size -= folded;
    }
    return ~divide(crc, bytes, size);
}
