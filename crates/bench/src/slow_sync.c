/* Preloaded into a server, this delays each sync by DELAY_NS nanoseconds. */
#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int delayed(long call, int file) {
    struct timespec left = {0, DELAY_NS};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) {
    }
    return syscall(call, file);
}

int fsync(int file) { return delayed(SYS_fsync, file); }

int fdatasync(int file) { return delayed(SYS_fdatasync, file); }
