/* Loaded into a store by LD_PRELOAD: each sync takes 300 ms longer while the file SLOW_DISK exists. */
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int sync_late(long call, int file) {
    if (access(getenv("SLOW_DISK"), F_OK) == 0) usleep(300 * 1000);
    return syscall(call, file);
}

int fsync(int file) { return sync_late(SYS_fsync, file); }

int fdatasync(int file) { return sync_late(SYS_fdatasync, file); }
