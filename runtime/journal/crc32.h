/* crc32: the CRC-32 of zlib and Ethernet, for the journal's records.
 *
 * It spares the build a zlib dependency. On CPUs with carry-less multiplication it is several
 * times as fast as zlib.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>
#endif

/* Continue the CRC `crc` of the preceding bytes with `size` more bytes; start with 0. */
uint32_t crc32_of(uint32_t crc, const uint8_t *bytes, uint64_t size);
