/* mapped_file: keeps a process alive when the disk under a mapped file is full.
 *
 * On a copy-on-write file system, a store to a mapped page may need new space on the disk. If there
 * is none, the kernel sends SIGBUS. The handler here *detaches* that page: it maps private memory
 * with the same content in its place, and the store is retried. A thread *returns* the page to the
 * file once there is room. The files hold metrics, so it does little harm that their readers see
 * stale values meanwhile. mapped_file.h has the guarantees.
 *
 * The SIGBUS handler runs where our own code stores into a counter, so it interrupts no function of
 * the C library, and may call any.
 */
#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include "mapped_file.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#define PAGE 4096
#define FILES_MAX 8
#define PAGES_MAX 1024

/* A file that keep_mapped() protects, and the addresses at which it is mapped. */
struct file {
    uint8_t *start, *end;
    int descriptor;
};
/* An entry in the table of detached pages. It is free unless `is_detached` is set. */
struct page {
    atomic_int is_detached; /* whether private memory has replaced it */
    uint8_t *start;
    const struct file *file;
};

static struct file files[FILES_MAX];
static int files_count;
static struct page pages[PAGES_MAX];
static atomic_int thread_runs; /* whether a thread is in return_pages() */
static struct sigaction previous_action;

/* Write a detached page to its file, and map it from there again. Returns 0 if that fails, as on a
 * disk that is still full. */
static int return_page(struct page *page) {
    off_t at = page->start - page->file->start;
    int fd = page->file->descriptor;
    if (pwrite(fd, page->start, PAGE, at) != PAGE) return 0;
    /* Anything that the process records between these two calls is lost. */
    void *mapped = mmap(page->start, PAGE, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_FIXED, fd, at);
    return mapped != MAP_FAILED;
}

/* The thread: try once a second to return each detached page, until none is left. */
static void *return_pages(void *unused) {
    int any_detached = 1;
    while (any_detached) {
        sleep(1);
        any_detached = 0;
        for (int i = 0; i < PAGES_MAX; i++) {
            if (!atomic_load(&pages[i].is_detached)) continue;
            if (return_page(&pages[i])) atomic_store(&pages[i].is_detached, 0);
            else any_detached = 1;
        }
        if (any_detached) continue;
        /* Look once more after clearing the flag. A page that was detached just before found the
         * flag set, and so started no thread. */
        atomic_store(&thread_runs, 0);
        for (int i = 0; i < PAGES_MAX; i++) any_detached |= atomic_load(&pages[i].is_detached);
        if (any_detached && atomic_exchange(&thread_runs, 1)) break; /* another thread has begun */
    }
    return unused;
}

/* Detach a page: replace it with private memory of the same content, and start the thread if it is
 * not running. Returns 0 on failure. */
static int detach_page(uint8_t *start, const struct file *file) {
    uint8_t content[PAGE] = {0};
    struct page *page = pages;
    while (page < pages + PAGES_MAX && atomic_load(&page->is_detached)) page++;
    if (page == pages + PAGES_MAX) return 0;
    if (pread(file->descriptor, content, PAGE, start - file->start) < 0) memset(content, 0, PAGE);
    if (mmap(start, PAGE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_FIXED, -1, 0) ==
        MAP_FAILED)
        return 0;
    memcpy(start, content, PAGE);
    page->start = start;
    page->file = file;
    atomic_store(&page->is_detached, 1);
    pthread_t thread;
    if (!atomic_exchange(&thread_runs, 1)) {
        sigset_t all, previous;
        sigfillset(&all);
        pthread_sigmask(SIG_SETMASK, &all, &previous); /* Leave signals to the main thread. */
        if (pthread_create(&thread, NULL, return_pages, NULL)) atomic_store(&thread_runs, 0);
        else pthread_detach(thread);
        pthread_sigmask(SIG_SETMASK, &previous, NULL);
    }
    return 1;
}

static void on_bus_error(int number, siginfo_t *info, void *context) {
    (void)context;
    uint8_t *address = info->si_addr;
    int saved_errno = errno;
    for (int i = 0; i < files_count; i++) {
        const struct file *file = &files[i];
        if (address < file->start || address >= file->end) continue;
        uint8_t *page_start = file->start + (address - file->start) / PAGE * PAGE;
        if (detach_page(page_start, file)) {
            errno = saved_errno;
            return;
        }
    }
    /* This fault cannot be handled here, so restore the previous action. The faulting instruction
     * is then retried, and faults again. A signal that a process has sent (si_code <= 0) has no such
     * instruction, and must be raised again. */
    sigaction(number, &previous_action, NULL);
    if (info->si_code <= 0) raise(number);
}

int keep_mapped(void *start, uint64_t bytes, const char *path) {
    if ((uintptr_t)start % PAGE) return EINVAL;
    if (files_count == FILES_MAX) return ENOSPC;
    int descriptor = open(path, O_RDWR | O_CLOEXEC);
    if (descriptor < 0) return errno;
    if (!files_count) {
        struct sigaction action = {.sa_sigaction = on_bus_error, .sa_flags = SA_SIGINFO};
        if (sigaction(SIGBUS, &action, &previous_action)) return errno;
    }
    files[files_count++] = (struct file){start, (uint8_t *)start + bytes, descriptor};
    return 0;
}
