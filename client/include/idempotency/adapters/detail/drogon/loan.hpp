// Lends a request's transaction to one run of the handler, through the DbClient and the Transaction that the handler
// gets.
#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <utility>
#include <variant>

#include "client.hpp"
#include "run.hpp"
#include "work.hpp"
#include "idempotency/protocol.hpp"

namespace idempotency::on_drogon {

class Loan final : public Run, public std::enable_shared_from_this<Loan> {
public:
    struct Outcome {
        drogon::HttpResponsePtr response;
        std::variant<protocol::Seen, ProgramError> seen;
    };

    /// @param on_return is called once, in any thread
    Loan(orm::DbClientPtr pool, const std::shared_ptr<Link>& link, const std::shared_ptr<protocol::Exchange>& exchange,
         const std::function<void(const Outcome&)>& on_return)
        : Run(std::move(pool), exchange, [this, on_return](const auto& response) { report(response, on_return); }),
          loop_(link->loop()),
          work_(link) {}

    [[nodiscard]] orm::DbClientPtr client() override;
    void mark_effect(const Done& then) override { then(nullptr); }

    [[nodiscard]] Work::Owner new_owner(bool is_transaction) noexcept { return {++owners_, is_transaction}; }

    /// Calls a function in the event loop of the connection, after the functions that were posted before it.
    void post(std::function<void(Work&)> function) {
        loop_.queueInLoop([self = shared_from_this(), call = std::move(function)] { call(self->work_); });
    }

private:
    void report(const drogon::HttpResponsePtr& response, const std::function<void(const Outcome&)>& then) {
        post([response, then](Work& work) {
            work.end_settings();
            then({response, work.outcome()});
        });
    }

    trantor::EventLoop& loop_;
    Work work_;  ///< used only in loop_
    std::atomic<int> owners_ = 0;
};

/// A transaction of the handler. Like Drogon's own, it commits when its last owner is gone, and each of its pending
/// statements is an owner.
class InnerTransaction final : public TransactionFacade, public std::enable_shared_from_this<InnerTransaction> {
public:
    /// @param has_entered the result of Run::enter. If it is false, the transaction refuses every statement.
    InnerTransaction(std::shared_ptr<Loan> loan, bool has_entered)
        : TransactionFacade(*loan->pool()), loan_(std::move(loan)), is_rolled_back_(!has_entered) {}
    InnerTransaction(const InnerTransaction&) = delete;
    InnerTransaction& operator=(const InnerTransaction&) = delete;

    // NOLINTNEXTLINE(bugprone-exception-escape): shared_from_this() cannot fail, because loan_ owns the Loan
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

private:
    void begin(const TakeTransaction& then) override { then(shared_from_this()); }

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

    const std::shared_ptr<Loan> loan_;
    const Work::Owner owner_ = loan_->new_owner(true);
    std::function<void(bool)> on_commit_;
    bool is_rolled_back_;  ///< changes in the event loop of the connection
};

/// Takes the place of the application's client. After the request has succeeded, late work goes to the application's
/// client again.
class LentClient final : public ClientFacade {
public:
    explicit LentClient(std::shared_ptr<Loan> loan) : ClientFacade(*loan->pool()), loan_(std::move(loan)) {}

private:
    void begin(const TakeTransaction& then) override {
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
        LOG_ERROR << "idempotency: work of a handler did not run, because its request had been rolled back."
                     " To keep such a write, use app().getDbClient().";
    }

    const std::shared_ptr<Loan> loan_;
};

inline orm::DbClientPtr Loan::client() { return std::make_shared<LentClient>(shared_from_this()); }

}  // namespace idempotency::on_drogon
