/* Loaded into a store by LD_PRELOAD: each read of the file to which the link BAD_FILE points fails with EIO. */
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int fails(int file) {
    struct stat bad, found;
    int before = errno;
    int is_bad = stat(getenv("BAD_FILE"), &bad) == 0 && fstat(file, &found) == 0 && found.st_dev == bad.st_dev &&
                 found.st_ino == bad.st_ino;
    errno = is_bad ? EIO : before;
    return is_bad;
}

ssize_t read(int file, void *to, size_t bytes) { return fails(file) ? -1 : syscall(SYS_read, file, to, bytes); }

ssize_t pread(int file, void *to, size_t bytes, off_t at) {
    return fails(file) ? -1 : syscall(SYS_pread64, file, to, bytes, at);
}

ssize_t pread64(int file, void *to, size_t bytes, off_t at) { return pread(file, to, bytes, at); }
