/* function_table: the addresses of this module's functions, for the C of other extension modules.
 *
 * Other modules do not compile ring.c themselves: the code has static state (fork_generation) of
 * which a process must have one copy only. Python passes them this table, and the handles of ring
 * ends and doorbells. The same rules hold for them as for Python.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>
struct ring_end;
struct doorbell;
#endif

/* Each member is the function of the same name in ring.h, waiting.h, doorbell.h or histogram.h,
 * without its prefix. `yield_core` is doorbell_yield, and `table_bytes` is the size of this
 * struct. */
struct shm_calls {
    uint64_t table_bytes;
    uint64_t (*claim_upto)(struct ring_end *end, uint64_t minimum, uint64_t maximum);
    uint64_t (*claimed)(struct ring_end *end);
    int (*commit)(struct ring_end *end, uint64_t size);
    int (*write)(struct ring_end *end, const void *run, uint64_t size);
    uint64_t (*peek_upto)(struct ring_end *end, uint64_t maximum);
    int (*release)(struct ring_end *end, uint64_t size);
    const uint8_t *(*data)(const struct ring_end *end);
    uint64_t (*ready_of)(struct ring_end **ends, uint32_t count);
    int (*arm)(struct doorbell *bell);
    int (*disarm)(struct doorbell *bell, int rung);
    int64_t (*monotonic_ns)(void);
    void (*record)(uint64_t *histogram, uint64_t value);
    /* Waits on the ring ends that Python passed to Waiter.watch(). */
    int (*wait)(struct doorbell *bell, int64_t spin_ns, int64_t timeout_ns);
    uint64_t (*used)(struct ring_end *end);
    void (*want)(struct ring_end *end, uint64_t bytes);
    int (*yield_core)(struct doorbell *bell);
    void (*record_n)(uint64_t *histogram, uint64_t value, uint64_t count);
};

const struct shm_calls *shm_calls(void);
