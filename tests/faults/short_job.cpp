// A job that joins its own threads and ends, perhaps while its Pool is still logging in. Run by pool_exit_test.py.
//
//     short_job CONNINFO local|global|exit burst|deadline
#include <cstdlib>
#include <idempotency/pool.hpp>
#include <optional>
#include <thread>
#include <vector>

namespace {

using namespace idempotency;
using namespace std::chrono_literals;

std::optional<Pool> global_pool;

/// In a burst, a query starts a login, and then gets the connection of another query first.
void query(Pool& pool) {
    pool.run([](Transaction& transaction) { transaction.execute("SELECT pg_sleep(0.001)"); });
}

void miss_deadline(Pool& pool) {
    try {
        const Loan loan(pool, std::chrono::steady_clock::now() + 15ms);
    } catch (const Error&) {
        // The login goes on.
    }
}

}  // namespace

int main(int count, char** words) {
    const std::vector<std::string> arguments(words + 1, words + count);
    const std::string& owner = arguments.at(1);
    const bool is_burst = arguments.at(2) == "burst";

    std::optional<Pool> local_pool;
    std::optional<Pool>& place = owner == "global" ? global_pool : local_pool;
    Pool& pool = place.emplace(arguments.at(0), 16, PoolOptions{.acquire_timeout = 5min});
    if (is_burst) {
        query(pool);
    }
    std::vector<std::thread> threads(6);
    for (std::thread& thread : threads) {
        thread = std::thread(is_burst ? query : miss_deadline, std::ref(pool));
    }
    for (std::thread& thread : threads) {
        thread.join();
    }
    if (owner == "exit") {
        std::exit(0);
    }
}
