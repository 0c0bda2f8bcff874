// The function that takes a connection from the pool of the application. Included by libpqxx.hpp.
#pragma once

#include <concepts>
#include <functional>
#include <memory>
#include <pqxx/pqxx>
#include <string>
#include <string_view>
#include <type_traits>
#include <utility>

#include "../require_function.hpp"
#include "idempotency/error.hpp"
#include "libpq.hpp"

namespace idempotency::libpqxx {

namespace detail {

/// A smart pointer, a pointer or a guard whose `*` is a connection.
template <typename T>
concept ConnectionHandle = requires(T& handle) {
    { &*handle } -> std::convertible_to<pqxx::connection*>;
};

/// A connection that no other thread uses until this object ends. A reference has no end, so it is not a loan.
template <typename T>
concept Loan = std::is_object_v<T> &&(std::derived_from<T, pqxx::connection> || ConnectionHandle<T>);

}  // namespace detail

/// Takes a connection from your pool, or opens one. Several threads call it at once.
template <typename T>
concept PoolFunction = std::invocable<const T&> && detail::Loan<std::invoke_result_t<const T&>>;

namespace detail {

/// Borrows a connection, and returns null if the pool returns null.
using Borrow = std::function<std::shared_ptr<pqxx::connection>()>;

template <Loan T>
pqxx::connection* connection_of(T& loan) {
    if constexpr (std::derived_from<T, pqxx::connection>) {
        return &loan;
    } else if constexpr (requires { loan == nullptr; }) {
        return loan == nullptr ? nullptr : &*loan;
    } else {
        return &*loan;
    }
}

template <typename Function>
Borrow borrow_with([[maybe_unused]] Function function) {
    static_assert(PoolFunction<Function>,
                  "libpqxx::Database needs a function that lends a connection to one thread, such as"
                  " [&pool] { return pool.borrow(); }. It takes no arguments, and is not mutable. It returns a"
                  " pqxx::connection by value, or a smart pointer or a guard whose * is one, but no reference. For a"
                  " thread_local connection, return its address.");
    if constexpr (PoolFunction<Function>) {  // so that the static_assert is the only error
        return [function = std::move(function)] {
            idempotency::detail::require_function(function, "the borrow function of libpqxx::Database");
            const std::shared_ptr<std::remove_cv_t<decltype(function())>> loan(
                new auto(function()));  // the loan may not be movable
            return std::shared_ptr<pqxx::connection>(loan, connection_of(*loan));
        };
    } else {
        return {};
    }
}

/// Removes all that a message of libpq quotes. We never see the application's connection string, so we cannot know
/// whether it is malformed, in which case libpq quotes its password as a token, a host or a port.
inline std::string without_quotations(std::string_view message) {
    std::string kept;
    bool is_quoted = false;
    for (; !message.empty(); message.remove_prefix(1)) {
        if (is_quoted) {
            // A password can contain a quotation mark too, so only one at the end of a word closes the quotation.
            is_quoted = !(message.starts_with("\" ") || message.starts_with("\", ") || message.starts_with("\": "));
        } else if (message.front() == '"') {
            is_quoted = true;
            kept += "\"...\"";
        } else if (static_cast<unsigned char>(message.front()) >= 0x80) {
            return kept + "...";  // a translation can have quotation marks of its own
        } else {
            kept += message.front();
        }
    }
    return kept;
}

/// A connection for our own statements.
/// @throws Error 08001 if the pool has none
inline std::shared_ptr<pqxx::connection> borrow_for_us(const Borrow& borrow) {
    try {
        if (const std::shared_ptr<pqxx::connection> loan = borrow()) {
            opened(*loan);
            return loan;
        }
    } catch (const pqxx::broken_connection& error) {
        throw Error("08001", without_quotations(error.what()));
    }
    throw Error("08001", "the pool has returned no connection");
}

}  // namespace detail
}  // namespace idempotency::libpqxx
