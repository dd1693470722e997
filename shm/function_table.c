/* function_table: the table of this module's functions, which the C of other extension modules
 * calls. function_table.h says why it exists. */
#include "function_table.h"

#include "histogram.h"
#include "ring.h"
#include "waiting.h"

const struct shm_calls *shm_calls(void) {
    static const struct shm_calls calls = {
        .table_bytes = sizeof calls,
        .claim_upto = ring_claim_upto,
        .claimed = ring_claimed,
        .commit = ring_commit,
        .write = ring_write,
        .peek_upto = ring_peek_upto,
        .release = ring_release,
        .data = ring_data,
        .ready_of = ring_ready_of,
        .arm = doorbell_arm,
        .disarm = doorbell_disarm,
        .monotonic_ns = monotonic_ns,
        .record = histogram_record,
        .wait = doorbell_wait,
        .used = ring_used,
        .want = ring_want,
        .yield_core = doorbell_yield,
        .record_n = histogram_record_n,
    };
    return &calls;
}
