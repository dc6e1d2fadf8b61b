/* Preloaded into a server, this delays each sync by DELAY_NS nanoseconds. With GAP_NS, syncs also start at least that far apart,
   as on a volume with a limit on IOPS. */
#define _GNU_SOURCE
#include <errno.h>
#include <stdatomic.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#ifndef GAP_NS
#define GAP_NS 0
#endif

static _Atomic long long next_start;

static int delayed(long call, int file) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    long long now = time.tv_sec * 1000000000LL + time.tv_nsec, next = next_start, start;
    do {
        start = next > now ? next : now;
    } while (!atomic_compare_exchange_weak(&next_start, &next, start + GAP_NS));
    struct timespec end = {(start + DELAY_NS) / 1000000000, (start + DELAY_NS) % 1000000000};
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL) == EINTR) {
    }
    return syscall(call, file);
}

int fsync(int file) { return delayed(SYS_fsync, file); }

int fdatasync(int file) { return delayed(SYS_fdatasync, file); }
