/* Preloaded into a test, this makes one write or sync of an LMDB file fail.
 *
 * Resolving the path "/fail/N/KIND" arms it for the Nth such call from then on. KIND is an error number, or 0 for a short write.
 * Resolving "/fail/status" fails with ENOENT while it is armed, and with EEXIST once the call has failed.
 * With -DFAILING_CALL=N it starts armed, which `cargo xtask fixtures` uses.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#ifndef FAILING_CALL
#define FAILING_CALL 0
#endif

static atomic_int left = FAILING_CALL, kind = EIO;

char *realpath(const char *path, char *resolved) {
    int calls, error;
    if (sscanf(path, "/fail/%d/%d", &calls, &error) == 2) {
        kind = error;
        left = calls;
    } else if (strcmp(path, "/fail/status") != 0) {
        char *(*next)(const char *, char *) = dlsym(RTLD_NEXT, "realpath");
        return next(path, resolved);
    }
    errno = left > 0 ? ENOENT : EEXIST;
    return NULL;
}

static int is_due(int file) {
    char link[32], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    return left > 0 && readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/data.mdb") && --left == 0;
}

static int fail(void) {
    errno = kind ? kind : EIO;
    return -1;
}

ssize_t pwrite(int file, const void *bytes, size_t len, off_t offset) {
    if (is_due(file)) {
        if (kind) return fail();
        len /= 2;
    }
    return syscall(SYS_pwrite64, file, bytes, len, offset);
}

ssize_t writev(int file, const struct iovec *parts, int count) {
    if (is_due(file)) return kind ? fail() : write(file, parts[0].iov_base, parts[0].iov_len / 2);
    return syscall(SYS_writev, file, parts, count);
}

int fdatasync(int file) { return is_due(file) ? fail() : syscall(SYS_fdatasync, file); }
