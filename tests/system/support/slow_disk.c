/* Loaded into a store by LD_PRELOAD: each sync waits for as many milliseconds as the file SLOW_DISK has bytes. */
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define STEP_MS 50

static int sync_late(long call, int file) {
    struct stat delay;
    for (long waited = 0; stat(getenv("SLOW_DISK"), &delay) == 0 && waited < delay.st_size; waited += STEP_MS)
        usleep(STEP_MS * 1000);
    return syscall(call, file);
}

int fsync(int file) { return sync_late(SYS_fsync, file); }

int fdatasync(int file) { return sync_late(SYS_fdatasync, file); }
