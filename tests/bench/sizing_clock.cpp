// sizing.py preloads this library into its server, so that a day passes in seconds. It adds the
// number of seconds in the file $CLOCK_FILE to the time of day, from which PostgreSQL takes now().

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <unistd.h>

#include <cstdint>
#include <cstdlib>
#include <ctime>

namespace {

const volatile std::int64_t* map_clock_file() {
    const int file = open(std::getenv("CLOCK_FILE"), O_RDONLY);
    void* const seconds = mmap(nullptr, sizeof(std::int64_t), PROT_READ, MAP_SHARED, file, 0);
    if (seconds == MAP_FAILED)
        std::abort();
    close(file);
    return static_cast<std::int64_t*>(seconds);
}

}  // namespace

extern "C" int gettimeofday(timeval* now, void*) noexcept {
    static const volatile std::int64_t* const seconds_ahead = map_clock_file();
    timespec real{};
    clock_gettime(CLOCK_REALTIME, &real);
    *now = {.tv_sec = real.tv_sec + *seconds_ahead, .tv_usec = real.tv_nsec / 1000};
    return 0;
}
