/* Preloaded into a test, this makes one call on a node's scratch files fail: the copies of its store
 * and logs, the staging of a backup, and retired logs. A node's directory is named "slot-S", so that
 * several nodes can run at once.
 *
 * Resolving the path "/fail/S/N/KIND" arms slot S for its Nth such call. KIND is an error number, or 0 for a short write.
 * Resolving "/fail/S/status" fails with ENOENT while it is armed. Once the call has failed it fails with
 * EEXIST, or with EROFS if that call was one after which a node may stop.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#define SLOTS 4096

static struct slot {
    atomic_int left, kind, may_stop;
} slots[SLOTS];

char *realpath(const char *path, char *resolved) {
    unsigned number;
    int calls, kind, fields = sscanf(path, "/fail/%u/%d/%d", &number, &calls, &kind);
    if (fields < 1 || number >= SLOTS) {
        char *(*next)(const char *, char *) = dlsym(RTLD_NEXT, "realpath");
        return next(path, resolved);
    }
    struct slot *slot = &slots[number];
    if (fields == 3) {
        slot->kind = kind;
        slot->left = calls;
    }
    errno = slot->left > 0 ? ENOENT : slot->may_stop ? EROFS : EEXIST;
    return NULL;
}

/* The slot of a call that is to fail, with errno set. */
static struct slot *due(const char *path, int may_stop) {
    const char *name = strstr(path, "/slot-");
    unsigned number;
    if (!name || sscanf(name, "/slot-%u", &number) != 1 || number >= SLOTS) return NULL;
    int is_scratch = strstr(name, "/store/new") || strstr(name, "/backup.staging") ||
                     strstr(name, ".compact.tmp") || strstr(name, ".dead");
    struct slot *slot = &slots[number];
    if (!is_scratch || slot->left <= 0 || --slot->left != 0) return NULL;
    slot->may_stop = may_stop;
    errno = slot->kind ? slot->kind : EIO;
    return slot;
}

static struct slot *due_file(int file, int is_sync) {
    char link[32], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) <= 0) return NULL;
    /* LMDB's syncs of a copy cannot be told from its writes, and the copy is dropped after either. */
    return due(path, is_sync && !strstr(path, "/data.mdb"));
}

ssize_t pwrite(int file, const void *bytes, size_t len, off_t offset) {
    struct slot *slot = due_file(file, 0);
    if (slot && (slot->kind || len < 2)) return -1;
    return syscall(SYS_pwrite64, file, bytes, slot ? len / 2 : len, offset);
}

ssize_t pwrite64(int file, const void *bytes, size_t len, off64_t offset) { return pwrite(file, bytes, len, offset); }

ssize_t writev(int file, const struct iovec *parts, int count) {
    struct slot *slot = due_file(file, 0);
    if (slot) return slot->kind ? -1 : write(file, parts[0].iov_base, parts[0].iov_len / 2);
    return syscall(SYS_writev, file, parts, count);
}

int fdatasync(int file) { return due_file(file, 1) ? -1 : syscall(SYS_fdatasync, file); }

int fsync(int file) { return due_file(file, 1) ? -1 : syscall(SYS_fsync, file); }

int mkdir(const char *path, mode_t mode) { return due(path, 0) ? -1 : syscall(SYS_mkdirat, AT_FDCWD, path, mode); }

int rmdir(const char *path) { return due(path, 0) ? -1 : syscall(SYS_unlinkat, AT_FDCWD, path, AT_REMOVEDIR); }

int unlink(const char *path) { return due(path, 0) ? -1 : syscall(SYS_unlinkat, AT_FDCWD, path, 0); }

int linkat(int from_dir, const char *from, int to_dir, const char *to, int flags) {
    return due(to, 0) ? -1 : syscall(SYS_linkat, from_dir, from, to_dir, to, flags);
}

int rename(const char *from, const char *to) {
    /* A log file's replacement is recorded in a checkpoint by then, and a start completes it. */
    if (due(from, strstr(from, ".compact.tmp") != NULL) || due(to, 0)) return -1;
    return syscall(SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0);
}
