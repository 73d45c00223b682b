/* Loaded into a store by LD_PRELOAD: adds the seconds in the file CHAOS_CLOCKS to the time of day and to the clock of leases. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int (*real)(clockid_t, struct timespec *);
static const volatile int8_t *seconds;

__attribute__((constructor)) static void begin(void) {
    real = dlsym(RTLD_NEXT, "clock_gettime");
    seconds = mmap(NULL, 2, PROT_READ, MAP_SHARED, open(getenv("CHAOS_CLOCKS"), O_RDONLY), 0);
    if (seconds == MAP_FAILED) abort();
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    /* The allocator reads the clock while it starts, before the constructor. `dlsym` might call the allocator again. */
    if (!seconds) return syscall(SYS_clock_gettime, clock, time);
    int status = real(clock, time);
    if (clock == CLOCK_REALTIME) time->tv_sec += seconds[0];
    if (clock == CLOCK_BOOTTIME) time->tv_sec += seconds[1];
    return status;
}
