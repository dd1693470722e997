/* records: computes and checks the checksum of a record's header in the journal. records.h has the
 * layout. */
#include "records.h"

#include "crc32.h"

#include <stddef.h>
#include <string.h>

_Static_assert(sizeof(struct record_header) == RECORD_HEADER_BYTES,
               "it is written exactly as it is in memory");
_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "numbers on disk are little-endian");

static const char MAGIC[8] = {'L', 'F', 'r', 'e', 'c', 'o', 'r', 'd'};

/* The checksum includes the record's offset and the segment's seed, so a header is valid only in
 * the place where it was written. */
static uint32_t crc_of(const struct record_header *header, uint32_t seed, uint64_t offset)
{
    enum { COVERED_FROM = offsetof(struct record_header, body_crc) };
    uint32_t crc = crc32_of(seed, (const uint8_t *)&offset, sizeof offset);
    return crc32_of(crc, (const uint8_t *)header + COVERED_FROM,
                    RECORD_HEADER_BYTES - COVERED_FROM);
}

void record_seal(struct record_header *header, uint32_t seed, uint64_t offset)
{
    memcpy(header->magic, MAGIC, sizeof MAGIC);
    header->zero = 0;
    header->crc = crc_of(header, seed, offset);
}

int record_read(struct record_header *header, const uint8_t *bytes, uint32_t seed, uint64_t offset)
{
    memcpy(header, bytes, RECORD_HEADER_BYTES);
    return memcmp(header->magic, MAGIC, sizeof MAGIC) == 0 &&
           header->crc == crc_of(header, seed, offset);
}
