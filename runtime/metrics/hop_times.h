/* hop_times: which entry a run of slots belongs to, for the trail of the ring that carried it. See hop_times.py. */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>
#endif

/* The highest index that a slot of the run carries, acknowledges or answers; 0: none does. Commands have no index yet,
 * so a run with one gets the number after `before`. */
uint64_t hop_number(const uint8_t *run, uint64_t bytes, uint64_t before);
