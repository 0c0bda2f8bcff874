// A statement as a value, which can wait for its turn.
#pragma once

#include <drogon/orm/DbClient.h>

#include <algorithm>
#include <cstddef>
#include <exception>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "idempotency/service.hpp"

namespace idempotency::on_drogon {

namespace orm = drogon::orm;

using TransactionPtr = std::shared_ptr<orm::Transaction>;

/// A statement with its own copy of the parameters. One of its two functions is called, once.
struct Statement {
    using Value = std::variant<std::nullptr_t, std::string, std::vector<char>>;  ///< NULL, text or binary

    std::string sql;
    std::vector<Value> values = {};
    orm::ResultCallback on_rows = [](const orm::Result&) {};
    std::function<void(const std::exception_ptr&)> on_error = [](const std::exception_ptr&) {};

    void send_to(orm::DbClient& client) && {
        auto binder = client << std::move(sql);
        for (Value& value : values) {
            std::visit([&binder](auto& one) { binder << std::move(one); }, value);
        }
        binder >> std::move(on_rows);
        binder >> std::move(on_error);
    }
};

inline Statement statement_of(protocol::Query query) {
    Statement statement{std::move(query.sql)};
    for (std::optional<std::string>& value : query.values) {
        statement.values.push_back(value ? Statement::Value(*std::move(value)) : Statement::Value(nullptr));
    }
    return statement;
}

/// Makes a statement run `call` after its on_rows or on_error.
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

inline protocol::Values first_row(const orm::Result& rows) {
    protocol::Values row;
    for (orm::Row::SizeType column = 0; !rows.empty() && column < rows.columns(); ++column) {
        const orm::Field field = rows[0][column];
        row.push_back(field.isNull() ? std::nullopt : std::optional(std::string(field.c_str(), field.length())));
    }
    return row;
}

/// The error for a statement that is not run.
inline std::exception_ptr rolled_back() {
    return std::make_exception_ptr(orm::TransactionRollback("The transaction has been rolled back"));
}

}  // namespace idempotency::on_drogon
