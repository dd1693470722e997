/* mapped_file: keeps a process alive when the disk under a mapped file is full.
 *
 * On a copy-on-write file system (btrfs, bcachefs, XFS after a reflink), a store to a page that was
 * already written out needs new space, even if the file was fully allocated. If there is none, the
 * kernel kills the process with SIGBUS. This handler replaces the page with private memory of the
 * same content, and retries the store. A thread maps each such page back to the file as soon as
 * there is room, and exits when none are left. Until then, readers see stale metrics.
 *
 * Guarantee: a SIGBUS at any other address still kills the process.
 *
 * Each page must have one writing process: it is written back whole.
 */
#ifndef CFFI_CDEF
#pragma once
#include <stdint.h>
#endif

/* Protect `bytes` bytes at `start`, which map the file `path` from its beginning; `start` is at the
 * beginning of a page. Returns 0 or an errno. The protection lasts as long as the process. */
int keep_mapped(void *start, uint64_t bytes, const char *path);
