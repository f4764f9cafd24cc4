// Makes the files below $SLOW_VOLUME behave like those of a cloud volume. mod.rs sets the constants, and uses the files in $SLOW_VOLUME_CONTROL.
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

// Older C libraries lack this name.
#ifndef MADV_POPULATE_READ
#define MADV_POPULATE_READ 22
#endif

// This is less than a page table covers, and no more than a disk reads for one request.
#define STEP_BYTES (128 << 10)

// The page cache of most kernels has no huge pages, which would need no page tables.
__attribute__((constructor)) static void use_small_pages(void) {
    prctl(PR_SET_THP_DISABLE, 1, 0, 0, 0);
}

static int open_control(const char *name, int flags) {
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s/%s", getenv("SLOW_VOLUME_CONTROL"), name);
    return syscall(SYS_openat, AT_FDCWD, path, flags | O_CLOEXEC);
}

// Returns the path of an open file within the volume, which lies in `buffer`, or NULL for another file.
static const char *path_in_volume(int file, char buffer[PATH_MAX]) {
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = readlink(link, buffer, PATH_MAX - 1);
    if (length < 0) return NULL;
    buffer[length] = 0;

    const char *root = getenv("SLOW_VOLUME");
    return strncmp(buffer, root, strlen(root)) == 0 ? buffer + strlen(root) : NULL;
}

// Notes a call, and waits while the test holds such calls. Returns whether it does.
static bool begin_call(const char *kind, const char *path) {
    char line[PATH_MAX + 16];
    snprintf(line, sizeof line, "%s %s\n", kind, path);

    // This is opened first, so that a call which the test has seen never waits for a later hold.
    int hold = open_control("hold", O_RDONLY);
    int calls = open_control("calls", O_WRONLY | O_APPEND);
    if (write(calls, line, strlen(line)) < 0) abort();
    close(calls);
    if (hold < 0) return false;

    char prefix[256];
    ssize_t length = read(hold, prefix, sizeof prefix);
    bool is_held = length > 0 && strncmp(line, prefix, length) == 0;
    while (is_held && flock(hold, LOCK_SH) != 0) {}
    close(hold);
    return is_held;
}

// No power fails in these tests, so the real disk is left out, whose pace depends on other tests.
int fsync(int file) {
    char buffer[PATH_MAX];
    const char *path = path_in_volume(file, buffer);
    if (path && !begin_call("sync", path)) usleep(SYNC_MICROS);
    return 0;
}

int fdatasync(int file) {
    return fsync(file);
}

// Files and maps get no read-ahead, so that the settings of the real disk change no count.
int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    bool has_mode = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE;
    mode_t mode = has_mode ? va_arg(rest, mode_t) : 0;
    va_end(rest);

    int file = syscall(SYS_openat, AT_FDCWD, path, flags, mode);
    if (file >= 0) posix_fadvise(file, 0, 0, POSIX_FADV_RANDOM);
    return file;
}

void *mmap64(void *at, size_t bytes, int protection, int flags, int file, off64_t position) {
    void *map = (void *)syscall(SYS_mmap, at, bytes, protection, flags, file, position);
    if (map != MAP_FAILED && file >= 0) syscall(SYS_madvise, map, bytes, MADV_RANDOM);
    return map;
}

static int advise_in_steps(char *at, size_t bytes, int advice) {
    for (; bytes > STEP_BYTES; at += STEP_BYTES, bytes -= STEP_BYTES) {
        if (syscall(SYS_madvise, at, STEP_BYTES, advice) != 0) return -1;
    }
    return syscall(SYS_madvise, at, bytes, advice);
}

// All reads share the throughput of the volume.
static int read_pages(void *at, size_t bytes) {
    static pthread_mutex_t volume = PTHREAD_MUTEX_INITIALIZER;
    bool is_held = begin_call("read", "");

    // Without this, Linux would ask the disk for one page at a time.
    advise_in_steps(at, bytes, MADV_WILLNEED);

    if (!is_held) {
        pthread_mutex_lock(&volume);
        usleep(bytes * 1000000 / BYTES_PER_SECOND);
        pthread_mutex_unlock(&volume);
    }
    return syscall(SYS_madvise, at, bytes, MADV_POPULATE_READ);
}

int madvise(void *at, size_t bytes, int advice) {
    switch (advice) {
    case MADV_NORMAL:
    case MADV_SEQUENTIAL:
        return 0;
    case MADV_POPULATE_READ:
        return read_pages(at, bytes);
    case MADV_DONTNEED:
        // Only kernels with CONFIG_PT_RECLAIM free a page table here, if one call covers all of it. With steps they behave like the others.
        return advise_in_steps(at, bytes, advice);
    default:
        return syscall(SYS_madvise, at, bytes, advice);
    }
}
