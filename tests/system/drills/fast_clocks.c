/* Loaded into a process by LD_PRELOAD: its clocks run DRILL_SPEED times as fast, and its timed waits are shorter by that factor.
 *
 * DRILL_ORIGIN is a time of the machine's monotonic clock, in nanoseconds. Each clock gains DRILL_SPEED - 1 seconds for each
 * second after that time. So all processes with the same two variables agree on the time. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <linux/futex.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>

#define NANOS 1000000000LL
/* A later time stands for "never". The bound keeps the arithmetic within 64 bits. */
#define LAST_SECOND 8000000000LL

/* Calls the function of this name that the library replaces. */
#define REAL(name) ({ static __typeof__(name) *found; if (!found) found = dlsym(RTLD_NEXT, #name); found; })

long syscall(long number, ...);

static int64_t speed = 1, origin;

__attribute__((constructor)) static void begin(void) {
    origin = atoll(getenv("DRILL_ORIGIN"));
    speed = atoll(getenv("DRILL_SPEED"));
}

static int64_t to_nanos(const struct timespec *time) {
    return time->tv_sec < LAST_SECOND ? time->tv_sec * NANOS + time->tv_nsec : LAST_SECOND * NANOS;
}

static struct timespec from_nanos(int64_t nanos) {
    return (struct timespec){.tv_sec = nanos / NANOS, .tv_nsec = nanos % NANOS};
}

static int64_t real_now(clockid_t clock) {
    struct timespec now;
    REAL(clock_gettime)(clock, &now);
    return to_nanos(&now);
}

/* How far the fast clocks are ahead of the machine's clocks. */
static int64_t gain(void) { return (speed - 1) * (real_now(CLOCK_MONOTONIC) - origin); }

static struct timespec real_duration(const struct timespec *duration) { return from_nanos(to_nanos(duration) / speed); }

/* The time of the machine's clock at which the fast clock reaches a deadline. */
static struct timespec real_deadline(clockid_t clock, const struct timespec *deadline) {
    int64_t now = real_now(clock);
    int64_t left = to_nanos(deadline) - now - gain();
    return from_nanos(left > 0 ? now + left / speed + 1 : now);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int status = REAL(clock_gettime)(clock, time);
    int counts_cpu = clock < 0 || clock == CLOCK_THREAD_CPUTIME_ID || clock == CLOCK_PROCESS_CPUTIME_ID;
    if (status == 0 && !counts_cpu) *time = from_nanos(to_nanos(time) + gain());
    return status;
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left) {
    struct timespec real = flags & TIMER_ABSTIME ? real_deadline(clock, time) : real_duration(time);
    return REAL(clock_nanosleep)(clock, flags, &real, left);
}

int nanosleep(const struct timespec *duration, struct timespec *left) {
    struct timespec real = real_duration(duration);
    return REAL(nanosleep)(&real, left);
}

/* Tokio waits here. */
int epoll_wait(int poller, struct epoll_event *events, int most, int ms) {
    return REAL(epoll_wait)(poller, events, most, ms > 0 ? (ms + speed - 1) / speed : ms);
}

/* The C++ library waits here. */
int pthread_cond_clockwait(pthread_cond_t *condition, pthread_mutex_t *mutex, clockid_t clock, const struct timespec *deadline) {
    struct timespec real = real_deadline(clock, deadline);
    return REAL(pthread_cond_clockwait)(condition, mutex, clock, &real);
}

/* Rust's locks and channels wait here, on a futex. */
long syscall(long number, ...) {
    long argument[6];
    va_list list;
    va_start(list, number);
    for (int at = 0; at < 6; at++) argument[at] = va_arg(list, long);
    va_end(list);

    struct timespec real;
    const struct timespec *timeout = (const struct timespec *)argument[3];
    int command = argument[1] & FUTEX_CMD_MASK;
    if (number == SYS_futex && timeout && (command == FUTEX_WAIT || command == FUTEX_WAIT_BITSET)) {
        clockid_t clock = argument[1] & FUTEX_CLOCK_REALTIME ? CLOCK_REALTIME : CLOCK_MONOTONIC;
        real = command == FUTEX_WAIT ? real_duration(timeout) : real_deadline(clock, timeout);
        argument[3] = (long)&real;
    }
    return REAL(syscall)(number, argument[0], argument[1], argument[2], argument[3], argument[4], argument[5]);
}
