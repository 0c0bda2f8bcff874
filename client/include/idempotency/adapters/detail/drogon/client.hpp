// The bases of the DbClient and the Transaction that a handler gets in a keyed request. The ORM and coroutines work on
// them as on Drogon's own. Only this file uses names that Drogon keeps for its subclasses: execSql and connectionInfo_.
#pragma once

#include <cstddef>
#include <functional>
#include <future>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "statement.hpp"
#include "version.hpp"

namespace idempotency::on_drogon {

using TakeTransaction = std::function<void(const TransactionPtr&)>;

/// Turns Drogon's calls into run() and begin().
/// @tparam Ignored the last parameter of newTransaction, if it has one. Only SQLite uses it.
template <typename Interface, typename... Ignored>
class Facade : public Interface {
public:
    // `Interface()` zero-initialises the client's type, and zero means PostgreSQL.
    explicit Facade(const orm::DbClient& original) : Interface() {
        static_assert(orm::ClientType{} == orm::ClientType::PostgreSQL);
        this->connectionInfo_ = original.connectionInfo();
    }

    void newTransactionAsync(const TakeTransaction& then, Ignored...) final { begin(then); }

    /// Blocks until begin() has a transaction.
    TransactionPtr newTransaction(const std::function<void(bool)>& on_commit, Ignored...) final {
        const auto promise = std::make_shared<std::promise<TransactionPtr>>();
        auto future = promise->get_future();
        begin([promise](const TransactionPtr& made) { promise->set_value(made); });
        const TransactionPtr transaction = future.get();
        if (!transaction) {
            throw no_connection();
        }
        if (static_cast<orm::DbClient*>(transaction.get()) != this) {  // a transaction keeps its own callback
            transaction->setCommitCallback(on_commit);
        }
        return transaction;
    }

    [[nodiscard]] bool hasAvailableConnections() const noexcept override { return true; }
    void setTimeout(double) override { LOG_WARN << "idempotency: setTimeout has no effect in a keyed request"; }
    void closeAll() override {}
#if IDEMPOTENCY_DROGON_VERSION >= 10914
    void setReconnectInterval(double) override {
        LOG_WARN << "idempotency: setReconnectInterval has no effect in a keyed request";
    }
#endif

protected:
    virtual void run(Statement statement) = 0;
    /// @param then gets null after the timeout of the pool
    virtual void begin(const TakeTransaction& then) = 0;

    static orm::TimeoutError no_connection() {
        return orm::TimeoutError("There is no free connection for a transaction");
    }

private:
    // NOLINTBEGIN(*-rvalue-reference-param-not-moved): Drogon chooses the types
    void execSql(const char* sql, std::size_t size, std::size_t count, std::vector<const char*>&& values,
                 std::vector<int>&& sizes, std::vector<int>&& formats, orm::ResultCallback&& on_rows,
                 std::function<void(const std::exception_ptr&)>&& on_error) final {
        Statement statement{std::string(sql, size), {}, std::move(on_rows), std::move(on_error)};
        for (std::size_t at = 0; at < count; ++at) {
            if (values[at] == nullptr) {
                statement.values.emplace_back(nullptr);
            } else if (formats[at] == 0) {
                statement.values.emplace_back(std::string(values[at]));
            } else {
                statement.values.emplace_back(std::vector<char>(values[at], values[at] + sizes[at]));
            }
        }
        run(std::move(statement));
    }
    // NOLINTEND(*-rvalue-reference-param-not-moved)
};

#if IDEMPOTENCY_DROGON_VERSION >= 10913
using ClientFacade = Facade<orm::DbClient, orm::TransactionType>;
using TransactionFacade = Facade<orm::Transaction, orm::TransactionType>;
#else
using ClientFacade = Facade<orm::DbClient>;
using TransactionFacade = Facade<orm::Transaction>;
#endif

}  // namespace idempotency::on_drogon
