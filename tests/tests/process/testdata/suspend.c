// Hides a pause from CLOCK_MONOTONIC, as a suspend does. The file in SUSPEND_FILE has its nanoseconds.

#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t none, *hidden = &none;

__attribute__((constructor)) static void map_file(void) {
    hidden = mmap(NULL, sizeof *hidden, PROT_READ, MAP_SHARED, open(getenv("SUSPEND_FILE"), O_RDONLY), 0);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int64_t pause;
    // The pause may begin between the two readings.
    do {
        pause = *hidden;
        if (syscall(SYS_clock_gettime, clock, time) != 0) return -1;
    } while (pause != *hidden);
    if (clock == CLOCK_MONOTONIC) {
        int64_t nanos = time->tv_sec * 1000000000 + time->tv_nsec - pause;
        *time = (struct timespec){nanos / 1000000000, nanos % 1000000000};
    }
    return 0;
}
