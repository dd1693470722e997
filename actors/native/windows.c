/* The functions of operating_system.h that call Windows. They have a file of their own, because windows.h
 * defines thousands of short names. */
#ifdef _WIN32
#define _CRT_RAND_S
#include "operating_system.h"

#define WIN32_LEAN_AND_MEAN
#include <stdint.h>
#include <windows.h>

int fill_randomly(void *destination, size_t bytes)
{
    for (size_t at = 0; at < bytes; at++) {
        unsigned int number;
        if (rand_s(&number) != 0)
            return 0;
        ((uint8_t *)destination)[at] = (uint8_t)number;
    }
    return 1;
}

void *map_pages(size_t bytes) { return VirtualAlloc(NULL, bytes, MEM_RESERVE | MEM_COMMIT, PAGE_READWRITE); }

void unmap_pages(void *block, size_t bytes)
{
    (void)bytes;
    VirtualFree(block, 0, MEM_RELEASE);
}

void *memmem(const void *text, size_t text_bytes, const void *part, size_t part_bytes)
{
    for (const char *start = text; text_bytes >= part_bytes; start++, text_bytes--)
        if (memcmp(start, part, part_bytes) == 0)
            return (void *)start;
    return NULL;
}
#endif
