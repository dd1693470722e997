/* histogram: histograms and counters in memory that other processes may read at any time.
 *
 * The buckets are log-linear. Each value below 128 has its own bucket; above that, each power of
 * two is divided into 64 buckets, so a bucket is at most 1/64 of its value wide. Values of 2^42 and
 * more (73 minutes in ns) go to the last bucket; max and sum stay exact for them.
 *
 *        0  max u64 | sum u64 | 2 words unused
 *       32  buckets u64[HISTOGRAM_BUCKETS]
 *
 * Guarantees: the writer never waits for a reader, and a reader never sees a torn word: each
 * word is written by one relaxed atomic store. Words may be from different moments, so a reader
 * takes the sum of the buckets it read as the count.
 *
 * counters.py handles the file, the names and percentiles.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>
#endif

#define HISTOGRAM_BITS 6
#define HISTOGRAM_BITS_MAX 42
#define HISTOGRAM_BUCKETS 2368 /* (42 - 6 + 1) * 64 */
#define HISTOGRAM_HEADER_WORDS 4

/* For the writer. `words` is aligned to 8 bytes. */
void histogram_record(uint64_t *words, uint64_t value);
void histogram_record_n(uint64_t *words, uint64_t value, uint64_t count);
void counter_set(uint64_t *word, uint64_t value);

/* For readers: copy `count` words, each by one atomic load. */
void words_read(const uint64_t *words, uint64_t *copies, uint64_t count);

uint32_t histogram_bucket(uint64_t value);
uint64_t histogram_bucket_last(uint32_t bucket); /* the largest value in this bucket */
