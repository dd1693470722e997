/* For LD_PRELOAD: adds an offset to each clock of a machine, and takes it off again wherever a
 * deadline goes to the kernel. OFFSETS_PATH names a file with the offsets in seconds, which a test
 * changes while the processes run. See left_alone/machine.py. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

enum { WALL, MONOTONIC, CLOCKS };
enum { FUTEX_OPERATION = 0x7f, FUTEX_WAIT_BITSET = 9, FUTEX_CLOCK_REALTIME = 0x100 };

/* The C library's function of this name. */
#define NEXT(name) \
    ({ static __typeof__(name) *next; next ? next : (next = dlsym(RTLD_NEXT, #name)); })

static const volatile int64_t *offsets_s;

__attribute__((constructor)) static void map_offsets(void)
{
    int file = open(OFFSETS_PATH, O_RDONLY);
    offsets_s = mmap(NULL, CLOCKS * sizeof *offsets_s, PROT_READ, MAP_SHARED, file, 0);
    if (offsets_s == MAP_FAILED)
        abort();
    close(file);
}

static int64_t offset_s(clockid_t clock)
{
    if (!offsets_s) /* Another library's constructor may come first. */
        map_offsets();
    switch (clock) {
    case CLOCK_REALTIME:
    case CLOCK_REALTIME_COARSE:
    case CLOCK_BOOTTIME: /* It counts a suspension too. */
        return offsets_s[WALL];
    case CLOCK_MONOTONIC:
    case CLOCK_MONOTONIC_COARSE:
    case CLOCK_MONOTONIC_RAW:
        return offsets_s[MONOTONIC];
    default:
        return 0;
    }
}

static struct timespec unmoved(clockid_t clock, struct timespec deadline)
{
    deadline.tv_sec -= offset_s(clock);
    return deadline.tv_sec < 0 ? (struct timespec){0} : deadline;
}

int clock_gettime(clockid_t clock, struct timespec *now)
{
    int failed = NEXT(clock_gettime)(clock, now);
    if (!failed)
        now->tv_sec += offset_s(clock);
    return failed;
}

int gettimeofday(struct timeval *now, void *zone)
{
    int failed = NEXT(gettimeofday)(now, zone);
    now->tv_sec += offset_s(CLOCK_REALTIME);
    return failed;
}

time_t time(time_t *result)
{
    time_t now = NEXT(time)(NULL) + offset_s(CLOCK_REALTIME);
    return result ? (*result = now) : now;
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *until, struct timespec *left)
{
    struct timespec real = flags & TIMER_ABSTIME ? unmoved(clock, *until) : *until;
    return NEXT(clock_nanosleep)(clock, flags, &real, left);
}

int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *deadline)
{
    struct timespec real = unmoved(clock, *deadline);
    return NEXT(sem_clockwait)(semaphore, clock, &real);
}

int sem_timedwait(sem_t *semaphore, const struct timespec *deadline)
{
    return sem_clockwait(semaphore, CLOCK_REALTIME, deadline);
}

int pthread_cond_clockwait(pthread_cond_t *condition, pthread_mutex_t *mutex, clockid_t clock,
                           const struct timespec *deadline)
{
    struct timespec real = unmoved(clock, *deadline);
    return NEXT(pthread_cond_clockwait)(condition, mutex, clock, &real);
}

/* A condition does not tell its clock, but no machine has been running for half of the epoch. */
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline)
{
    clockid_t clock = deadline->tv_sec > time(NULL) / 2 ? CLOCK_REALTIME : CLOCK_MONOTONIC;
    return pthread_cond_clockwait(condition, mutex, clock, deadline);
}

/* For the doorbells of shm/. */
long syscall(long number, ...)
{
    long words[6];
    va_list arguments;
    va_start(arguments, number);
    for (int at = 0; at < 6; at++)
        words[at] = va_arg(arguments, long);
    va_end(arguments);
    struct timespec real;
    if (number == SYS_futex && (words[1] & FUTEX_OPERATION) == FUTEX_WAIT_BITSET && words[3]) {
        real = unmoved(words[1] & FUTEX_CLOCK_REALTIME ? CLOCK_REALTIME : CLOCK_MONOTONIC, *(struct timespec *)words[3]);
        words[3] = (long)&real;
    }
    return NEXT(syscall)(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}
