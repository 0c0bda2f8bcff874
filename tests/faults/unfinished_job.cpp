// A job that ends while its global Pool is in use. Run by pool_exit_test.py.
//
//     unfinished_job CONNINFO idle|busy|waiting   main() returns while workers are in that state
//     unfinished_job CONNINFO signal              one thread borrows until its handler of SIGTERM calls exit()
#include <csignal>
#include <cstdlib>
#include <idempotency/pool.hpp>
#include <iostream>
#include <latch>
#include <optional>
#include <thread>
#include <vector>

namespace {

using namespace idempotency;
using namespace std::chrono_literals;

constexpr int worker_count = 4;

/// Outlives the Pool, and lets the workers go on after its destructor. In a real program they do that only by chance.
struct Workers {
    ~Workers() {
        pool_is_destroyed.count_down();
        threads.clear();
    }

    std::latch ready{worker_count};
    std::latch pool_is_destroyed{1};
    std::vector<std::jthread> threads;
} workers;

std::optional<Pool> global_pool;

void rest_between_calls(Pool& pool) {
    pool.release(pool.acquire());
    workers.ready.count_down();
    workers.pool_is_destroyed.wait();
    try {
        pool.release(pool.acquire_before(std::chrono::steady_clock::now()));
    } catch (const Error&) {
        // The idle connections are closed.
    }
}

void hold_connection(Pool& pool) {
    pg_conn* const connection = pool.acquire();
    workers.ready.count_down();
    workers.pool_is_destroyed.wait();
    pool.release(connection);
}

void wait_for_connection(Pool& pool) {
    workers.ready.count_down();
    pool.release(pool.acquire());
}

[[noreturn]] void borrow_until_signal(Pool& pool) {
    std::signal(SIGTERM, [](int) { std::exit(0); });
    pool.release(pool.acquire());
    std::cout << "connected" << std::endl;
    while (true) {
        pool.release(pool.acquire());
    }
}

}  // namespace

int main(int count, char** words) {
    const std::vector<std::string> arguments(words + 1, words + count);
    const std::string& state = arguments.at(1);
    const std::size_t size = state == "waiting" ? 1 : worker_count;
    Pool& pool = global_pool.emplace(arguments.at(0), size, PoolOptions{.acquire_timeout = 5min});
    if (state == "signal") {
        borrow_until_signal(pool);
    }
    if (state == "waiting") {
        workers.threads.emplace_back([&pool, only_connection = pool.acquire()] {
            workers.pool_is_destroyed.wait();
            pool.release(only_connection);
        });
    }
    const auto work = state == "idle" ? rest_between_calls : state == "busy" ? hold_connection : wait_for_connection;
    for (int started = 0; started < worker_count; ++started) {
        workers.threads.emplace_back(work, std::ref(pool));
    }
    workers.ready.wait();
}
