/* For LD_PRELOAD: each fdatasync takes DELAY_NS longer. See slow_disk.py. */
#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#ifndef DELAY_NS
#define DELAY_NS 0
#endif

int fdatasync(int file)
{
    struct timespec left = {DELAY_NS / 1000000000, DELAY_NS % 1000000000};
    while (nanosleep(&left, &left) && errno == EINTR) {}
    return (int)syscall(SYS_fdatasync, file);
}
