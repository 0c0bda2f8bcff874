// The DbClient and the Transaction that a handler gets in a keyed request. The ORM and coroutines work on them as on Drogon's own.
#pragma once

#include <cstddef>
#include <functional>
#include <future>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "drogon_loan.hpp"

namespace idempotency::on_drogon {

using TransactionPtr = std::shared_ptr<orm::Transaction>;

/// Turns the calls of Drogon's SqlBinder into statements.
template <typename Interface>
class TakesStatements : public Interface {
public:
    explicit TakesStatements(std::shared_ptr<Loan> loan) : loan_(std::move(loan)) {
        this->type_ = orm::ClientType::PostgreSQL;
        this->connectionInfo_ = loan_->pool()->connectionInfo();
    }

    bool hasAvailableConnections() const noexcept override { return true; }
    void setTimeout(double) override { LOG_WARN << "idempotency: setTimeout has no effect in a keyed request"; }
    void closeAll() override {}

protected:
    virtual void run(Statement statement) = 0;

    const std::shared_ptr<Loan> loan_;

private:
    void execSql(const char* sql, std::size_t size, std::size_t count, std::vector<const char*>&& values,
                 std::vector<int>&& sizes, std::vector<int>&& formats, orm::ResultCallback&& on_rows,
                 std::function<void(const std::exception_ptr&)>&& on_error) override {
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
};

/// Adds a call after each of the two functions of a statement.
inline Statement followed_by(Statement statement, const std::function<void()>& call) {
    statement.on_rows = [first = std::move(statement.on_rows), call](const orm::Result& rows) {
        first(rows);
        call();
    };
    statement.on_error = [first = std::move(statement.on_error), call](const std::exception_ptr& error) {
        first(error);
        call();
    };
    return statement;
}

/// A transaction of the handler. Like Drogon's, it commits when its last owner is gone, and its statements are owners.
class InnerTransaction final : public TakesStatements<orm::Transaction>,
                               public std::enable_shared_from_this<InnerTransaction> {
public:
    /// @param has_entered the result of Loan::enter. Without that, it refuses every statement.
    InnerTransaction(std::shared_ptr<Loan> loan, bool has_entered)
        : TakesStatements(std::move(loan)), is_rolled_back_(!has_entered) {}

    ~InnerTransaction() override {
        if (is_rolled_back_) {
            return;
        }
        loan_->post([loan = loan_, owner = owner_, then = std::move(on_commit_)](Work& work) {
            const bool is_kept = work.commit(owner);
            if (then) {
                then(is_kept);
            }
            loan->leave();
        });
    }

    void rollback() override {
        loan_->post([self = shared_from_this()](Work& work) {
            if (!std::exchange(self->is_rolled_back_, true)) {
                work.roll_back(self->owner_, followed_by({}, [loan = self->loan_] { loan->leave(); }));
            }
        });
    }

    void setCommitCallback(const std::function<void(bool)>& on_commit) override { on_commit_ = on_commit; }
    TransactionPtr newTransaction(const std::function<void(bool)>&) override { return shared_from_this(); }
    void newTransactionAsync(const std::function<void(const TransactionPtr&)>& then) override {
        then(shared_from_this());
    }

private:
    void run(Statement statement) override {
        // After an error, Drogon does not call the commit callback.
        statement.on_error = [self = shared_from_this(), then = std::move(statement.on_error)](const auto& error) {
            self->rollback();
            then(error);
        };
        loan_->post([self = shared_from_this(), own = std::move(statement)](Work& work) mutable {
            if (self->is_rolled_back_) {
                return own.on_error(rolled_back());
            }
            work.run(self->owner_, std::move(own));
        });
    }

    const Work::Owner owner_ = loan_->new_owner(true);
    std::function<void(bool)> on_commit_;
    bool is_rolled_back_;  ///< changes in the event loop of the connection
};

/// Takes the place of the application's client. After a success, late work goes to that one.
class Client final : public TakesStatements<orm::DbClient> {
public:
    using TakesStatements::TakesStatements;

    void newTransactionAsync(const std::function<void(const TransactionPtr&)>& then) override {
        if (loan_->enter()) {
            return then(std::make_shared<InnerTransaction>(loan_, true));
        }
        loan_->after_end([loan = loan_, then](bool has_succeeded) {
            if (has_succeeded) {
                return loan->pool()->newTransactionAsync(then);
            }
            log_late_work();
            then(std::make_shared<InnerTransaction>(loan, false));
        });
    }

    /// Blocks only for late work, where Drogon's own would block too.
    TransactionPtr newTransaction(const std::function<void(bool)>& on_commit) override {
        const auto promise = std::make_shared<std::promise<TransactionPtr>>();
        auto future = promise->get_future();
        newTransactionAsync([promise](const TransactionPtr& made) { promise->set_value(made); });
        const TransactionPtr transaction = future.get();
        if (!transaction) {
            throw orm::TimeoutError("There is no free connection for a transaction");
        }
        transaction->setCommitCallback(on_commit);
        return transaction;
    }

private:
    void run(Statement statement) override {
        if (loan_->enter()) {
            return loan_->post([owner = loan_->new_owner(false),
                                own = followed_by(std::move(statement), [loan = loan_] { loan->leave(); })](
                                   Work& work) mutable { work.run(owner, std::move(own)); });
        }
        loan_->after_end([pool = loan_->pool(), own = std::move(statement)](bool has_succeeded) mutable {
            if (has_succeeded) {
                return std::move(own).send_to(*pool);
            }
            log_late_work();
            own.on_error(rolled_back());
        });
    }

    static void log_late_work() {
        LOG_ERROR << "idempotency: work of a handler did not run, because its request was rolled back before."
                     " To keep such a write, use app().getDbClient().";
    }
};

}  // namespace idempotency::on_drogon
