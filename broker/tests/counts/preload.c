// Counts a process's clock reads and copied bytes in the file COUNTERS, and slows its monotonic clock and its
// sleeps by SLOWDOWN.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/io_uring.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>

// Behind the kernel's clock, a helper thread would find its deadlines expired, and spin.
static const time_t AHEAD_S = 1000000000;

static struct counters {
    _Atomic uint64_t clock_reads;
    _Atomic uint64_t copied_bytes;
} *counters;
static int64_t slowdown;
static int (*real_clock_gettime)(clockid_t, struct timespec *);
static void *(*real_memmove)(void *, const void *, size_t);
static long (*real_syscall)(long, ...);

__attribute__((constructor)) static void start(void) {
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    real_memmove = dlsym(RTLD_NEXT, "memmove");
    real_syscall = dlsym(RTLD_NEXT, "syscall");
    slowdown = atoi(getenv("SLOWDOWN"));
    counters = mmap(NULL, sizeof *counters, PROT_READ | PROT_WRITE, MAP_SHARED, open(getenv("COUNTERS"), O_RDWR), 0);
    if (counters == MAP_FAILED) abort();
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = real_clock_gettime(clock, time);
    counters->clock_reads++;
    if (clock == CLOCK_MONOTONIC && slowdown > 1) {
        int64_t ns = (time->tv_sec * 1000000000 + time->tv_nsec) / slowdown;
        *time = (struct timespec){AHEAD_S + ns / 1000000000, ns % 1000000000};
    }
    return result;
}

static struct timespec slowed(const struct timespec *time) {
    int64_t ns = time->tv_nsec * slowdown;
    return (struct timespec){time->tv_sec * slowdown + ns / 1000000000, ns % 1000000000};
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left) {
    struct timespec longer = flags ? *time : slowed(time);
    real_syscall(SYS_clock_nanosleep, clock, flags, &longer, NULL);
    return 0;
}

// A core that woke too early would add turns of its event loop to every request.
long syscall(long number, ...) {
    long arguments[6];
    va_list list;
    va_start(list, number);
    for (int at = 0; at < 6; at++) arguments[at] = va_arg(list, long);
    va_end(list);
    struct timespec timeout;
    struct io_uring_getevents_arg wait;
    if (number == SYS_io_uring_enter && arguments[3] & IORING_ENTER_EXT_ARG) {
        wait = *(struct io_uring_getevents_arg *)arguments[4];
        if (wait.ts) {
            timeout = slowed((struct timespec *)wait.ts);
            wait.ts = (uintptr_t)&timeout;
            arguments[4] = (long)&wait;
        }
    }
    return real_syscall(number, arguments[0], arguments[1], arguments[2], arguments[3], arguments[4], arguments[5]);
}

void *memmove(void *to, const void *from, size_t bytes) {
    counters->copied_bytes += bytes;
    return real_memmove(to, from, bytes);
}

void *memcpy(void *to, const void *from, size_t bytes) { return memmove(to, from, bytes); }
