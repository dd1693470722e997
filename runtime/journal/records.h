/* records: the header of a record in the journal.
 *
 * The *journal* is the log on disk. Its files are *segments*, and a *record* in a segment holds one
 * batch of entries.
 *
 * batch_writer.c and records.py both use this definition. records.py describes what a record is,
 * and what an invalid one means.
 *
 * This is on-disk format 1; not a byte of it may change.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>
#endif

enum { RECORD_HEADER_BYTES = 56 };

struct record_header {
    uint8_t magic[8];    /* "LFrecord" */
    uint32_t crc;        /* seeded by the segment; of the record's offset and all fields below */
    uint32_t body_crc;
    uint32_t body_bytes; /* a multiple of 8 */
    uint32_t zero;
    uint64_t first;      /* the index of the first ENTRY in the body, or 0 if it has none */
    uint64_t last;       /* the last index of the log after this batch */
    uint64_t last_term;  /* the term of that entry */
    uint64_t synced;     /* when this was written, the segment was durable up to this offset */
};

/* Set `magic`, `zero` and `crc`. The caller has set the other fields. */
void record_seal(struct record_header *header, uint32_t seed, uint64_t offset);

/* Copy the RECORD_HEADER_BYTES at `bytes` to `header`. Returns 1 if magic and crc are correct. */
int record_read(struct record_header *header, const uint8_t *bytes, uint32_t seed, uint64_t offset);
