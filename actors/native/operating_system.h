/* What this module needs from the operating system, on Linux, macOS and Windows. No result depends on which it is.
 *
 * Huge pages and growing a mapping in place are optimizations that only Linux has. Include this header before those of
 * the C library, unless Python.h comes first.
 */
#pragma once
#if defined(__linux__) && !defined(_GNU_SOURCE)
#define _GNU_SOURCE
#endif
#include <stdlib.h>
#include <string.h>

#ifdef _WIN32
#include <malloc.h>

/* Fill up to 256 bytes with the system's randomness. Returns 0, with errno set, if the system has none. */
int fill_randomly(void *destination, size_t bytes);
static inline void *allocate_aligned(size_t alignment, size_t bytes) { return _aligned_malloc(bytes, alignment); }
static inline void free_aligned(void *block) { _aligned_free(block); }
void *map_pages(size_t bytes);
void unmap_pages(void *block, size_t bytes);
void *memmem(const void *text, size_t text_bytes, const void *part, size_t part_bytes);
#else
#include <sys/mman.h>
#include <sys/random.h>
#include <unistd.h>

static inline int fill_randomly(void *destination, size_t bytes) { return getentropy(destination, bytes) == 0; }
/* `bytes` is a multiple of `alignment`. */
static inline void *allocate_aligned(size_t alignment, size_t bytes) { return aligned_alloc(alignment, bytes); }
static inline void free_aligned(void *block) { free(block); }

/* Zeroed memory that returns to the system when it is unmapped; NULL if there is none. */
static inline void *map_pages(size_t bytes)
{
    void *block = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    return block == MAP_FAILED ? NULL : block;
}

static inline void unmap_pages(void *block, size_t bytes) { munmap(block, bytes); }
#endif

#ifdef __linux__
enum { CAN_REMAP_PAGES = 1 };
static inline void prefer_huge_pages(void *block, size_t bytes) { (void)madvise(block, bytes, MADV_HUGEPAGE); }

/* Grow a mapping without copying it, and return its new address. NULL: it has failed, and nothing has changed. */
static inline void *remap_pages(void *block, size_t bytes, size_t new_bytes)
{
    void *moved = mremap(block, bytes, new_bytes, MREMAP_MAYMOVE);
    return moved == MAP_FAILED ? NULL : moved;
}
#else
enum { CAN_REMAP_PAGES = 0 };
static inline void prefer_huge_pages(void *block, size_t bytes) { (void)block, (void)bytes; }
static inline void *remap_pages(void *block, size_t bytes, size_t new_bytes) { return (void)block, (void)bytes, (void)new_bytes, NULL; }
#endif
