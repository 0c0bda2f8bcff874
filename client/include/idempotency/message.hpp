// handle_once makes a message, a webhook or a job safe to deliver twice. It works in your own transaction on a libpq
// connection, and needs no HTTP. This header needs C++20.
//
// A FIRST CONSUMER
//
// If a consumer dies between its COMMIT and its acknowledgement, the broker delivers the message again. So record the
// message's id in the same transaction as your rows:
//
//     execute(connection, "BEGIN");
//     const idempotency::Message message{
//         .consumer = "billing", .id = id, .ttl = std::chrono::days(30), .payload = payload};
//     idempotency::handle_once(connection, message, [&] { create_invoice(connection); });
//     execute(connection, "COMMIT");
//
// Here, execute is your own function, which throws if its statement fails. The first delivery runs create_invoice, and
// a later delivery skips it. In both cases, acknowledge the message after COMMIT has succeeded. If you have an
// idempotency::Transaction, pass its native_handle().
//
// WHEN SOMETHING FAILS
//
// After any exception, roll back. That also removes the record of the id, so the next delivery runs the callback. If
// your callback throws and you commit anyway, PostgreSQL refuses that COMMIT with IK002. docs/messages.md says which
// messages to deliver again, and which to dead-letter.
//
//     The first delivery          A second delivery
//     has committed               returns false, or throws DifferentPayload
//     has rolled back, or died    runs the callback, and returns true
//     is still running            waits for it, and throws Error IK001 after the setting idempotency.wait_timeout
//
// Only writes in this transaction are covered. An email that the callback has sent before a rollback is sent again.
//
// docs/messages.md says what the id is in Kafka, SQS, RabbitMQ and a webhook, and has the SQL for other drivers.
#pragma once

#include <chrono>
#include <functional>
#include <string>

#include "idempotency/core/export.hpp"
#include "idempotency/error.hpp"

struct pg_conn;  // libpq's PGconn

namespace idempotency {

/// One delivery of a message, a webhook or a job.
struct Message {
    /// Who handles the message, such as "billing". Each consumer has its own keys, so all processes that share the work
    /// need the same name.
    std::string consumer;
    /// What every delivery of this message has in common. It can be any bytes, but must not be empty, or what a missing
    /// value turns into, such as "null" or the nil UUID. Two messages must never have the same id.
    std::string id;
    /// How long the id is remembered. A later delivery runs the callback again.
    std::chrono::seconds ttl{};
    /// Bytes that have to be the same in every delivery. Without them, a different message with the same id is skipped
    /// in silence. Only their SHA-256 reaches PostgreSQL.
    std::string payload = {};
};

/// The consumer has already handled this id with another payload, so a retry fails too. The SQLSTATE is 22000.
class IDEMPOTENCY_EXPORT DifferentPayload : public Error {
public:
    /// Its SQLSTATE is 22000.
    DifferentPayload() : Error("22000", "a message with this id had a different payload") {}
};

/// Runs `callback` unless the consumer has already handled the message. It never commits or rolls back.
///
/// @param connection has an open transaction, and is not in pipeline mode
/// @param callback writes on `connection`, and leaves the transaction open. Its exceptions reach the caller.
/// @return whether the callback ran
/// @throws DifferentPayload if the id was handled with another payload. A missing payload counts as an empty payload.
/// @throws Error IK001 if the first delivery is still running, 25P01 outside of a transaction, or any database error
/// @throws Error 42883 if pg_idempotency is missing, or too old for this library
/// @throws std::invalid_argument if the consumer or the id is empty, the id is a placeholder, or the ttl
///   is not positive
IDEMPOTENCY_EXPORT bool handle_once(pg_conn* connection, const Message& message, const std::function<void()>& callback);

}  // namespace idempotency
