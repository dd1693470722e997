"""The metrics of a replica, in the file `counters` of its directory.

definitions.py  the counters and histograms of each process
recording.py    metrics of every process: its rings, its waits, its garbage collections
handler_names.py  the names of the handlers whose calls are counted
slow_events.py  the records of the slow log, and their wording
histogram_tail.py  follows the slow end of a histogram
member_rows.py  each member's round trip and sync time
entry_times.py  when each of the last entries was sequenced, durable and applied
hop_times.[ch], .py  when each of them passed each ring
server_metrics.py  those of each web process and of the FIX acceptor, in files of their own

Every latency includes the requests that wait. The gateway times requests from arrival to answer
(runtime/gateway/request_times.c), and a ring stamps its runs (shm/ring.h). As a backlog grows, both
let one measurement stand for several. The logic process always charges its time to exactly one method
or activity, so the times add up (actors/machine/recording/stopwatch.h). The supervisor logs the slow
ones (runtime/supervisor/slow_log.py). None of this is replicated.

The processes map the file and write to it. Tools can read it at any time, even after the replica
has died: `leftfold stat`, `top`, `profile`, `trace` and `metrics`.

    <ring>_wait_ns                how long each run in the ring has waited for the consumer
    <ring>_service_ns             from a peek of the consumer to its release
    <ring>_batch_bytes            bytes freed by one release
    <ring>_fill_bytes             bytes in the ring at a peek
    ingress_claim_ns              how long the gateway took to write a batch into the ring
    parked_ns, awake_ns           how long the process slept, and how long it ran in between
    doorbell                      numbers of waits, sleeps, timeouts and spins
    gc_ns                         duration of each garbage collection, of all generations
    sequenced_to_durable_ns,      per entry; for the last 2,048 entries also by index
    sequenced_to_applied_ns
    times                         logic's time, by method and by other activity

The time between two rings is in no histogram: what consensus does after a release (Raft, writing to
`persist`), and the time to wake a process.
"""
