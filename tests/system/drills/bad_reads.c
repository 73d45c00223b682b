/* Loaded into a store by LD_PRELOAD: spoils the reads of single bytes of its files.
 *
 * The file DRILL_BAD_READS is an array of `struct place`, which the test changes while the store runs. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>

#define PLACES 4

enum { UNUSED, BAD_SECTOR, WRONG_ONCE };

struct place {
    uint64_t inode, offset;
    /* BAD_SECTOR: each read fails with EIO. WRONG_ONCE: the next read by a thread of RocksDB gets a wrong bit. */
    uint64_t fault;
};

static volatile struct place *places;
static ssize_t (*real)(int, void *, size_t, off_t);

__attribute__((constructor)) static void begin(void) {
    real = dlsym(RTLD_NEXT, "pread");
    int file = open(getenv("DRILL_BAD_READS"), O_RDWR | O_CLOEXEC);
    places = mmap(NULL, PLACES * sizeof(struct place), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (places == MAP_FAILED) abort();
}

static int is_compaction(void) {
    char name[16];
    return prctl(PR_GET_NAME, name) == 0 && strncmp(name, "rocksdb:", 8) == 0;
}

ssize_t pread(int file, void *buffer, size_t size, off_t offset) {
    ssize_t length = real(file, buffer, size, offset);
    for (volatile struct place *place = places; place < places + PLACES; place++) {
        struct stat status;
        int is_read = place->fault != UNUSED && length > 0 && place->offset - offset < (uint64_t)length;
        if (!is_read || fstat(file, &status) != 0 || status.st_ino != place->inode) continue;
        if (place->fault == BAD_SECTOR) {
            errno = EIO;
            return -1;
        }
        if (is_compaction()) {
            place->fault = UNUSED;
            ((char *)buffer)[place->offset - offset] ^= 1;
        }
    }
    return length;
}

ssize_t pread64(int file, void *buffer, size_t size, off64_t offset) { return pread(file, buffer, size, offset); }
