// A job that ends, perhaps while its Pool is still logging in. Run by pool_exit_test.py.
//
//     short_job CONNINFO local|global|exit burst|deadline|worker
#include <algorithm>
#include <atomic>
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

std::atomic<bool> is_exiting = false;
std::atomic<bool> was_refused = false;
std::atomic<int> late_loans = 0;

/// Calls exit() during a login, beside a thread that borrows a connection every 10 ms. The status is the number of its
/// loans after exit() began, which could have met destroyed objects, or 255 if it was never refused.
[[noreturn]] void exit_beside_worker(Pool& pool) {
    // This handler follows the wait for logins, and the next one precedes it.
    std::atexit([] { std::_Exit(was_refused ? std::min(late_loans.load(), 255) : 255); });
    {
        const Loan only_connection(pool);
        miss_deadline(pool);
    }
    std::atexit([] { is_exiting = true; });
    std::thread([&pool] {
        for (;; std::this_thread::sleep_for(10ms)) {
            try {
                const Loan loan(pool);
                late_loans += is_exiting ? 1 : 0;
            } catch (const Error&) {
                was_refused = true;
            }
        }
    }).detach();
    std::exit(0);
}

}  // namespace

int main(int count, char** words) {
    const std::vector<std::string> arguments(words + 1, words + count);
    const std::string& owner = arguments.at(1);
    const bool is_burst = arguments.at(2) == "burst";

    std::optional<Pool> local_pool;
    std::optional<Pool>& place = owner == "global" ? global_pool : local_pool;
    Pool& pool = place.emplace(arguments.at(0), 16, PoolOptions{.acquire_timeout = 5min});
    if (arguments.at(2) == "worker") {
        exit_beside_worker(pool);
    }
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
