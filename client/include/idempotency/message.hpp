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
// idempotency::Transaction, such as that of a handler or of Pool::run, pass it in place of the connection.
//
// WHEN SOMETHING FAILS
//
// After any exception, roll back. That also removes the record of the id, so the next delivery runs the callback. If
// your callback throws and you commit anyway, PostgreSQL refuses that COMMIT with IK002.
//
//     The first delivery          A second delivery
//     has committed               returns false, or throws DifferentPayload
//     has rolled back, or died    runs the callback, and returns true
//     is still running            waits for it, and throws Error IK001 after the setting idempotency.wait_timeout
//
// Only writes in this transaction are covered. An email that the callback has sent before a rollback is sent again.
//
// Dead-letter a message that can never succeed: after DifferentPayload, if its id is refused, or if your code finds it
// invalid. Deliver everything else again with a growing delay, and alert on messages that keep failing. That is safe
// even if the reply to COMMIT was lost, because a committed message is skipped. Do not decide by Error::retryable(),
// which is false for an outage and for IK001.
//
// The rest of this comment also applies to Go, Java, and the SQL in docs/external.md, which you can use with libpqxx.
//
// THE ID
//
// Give each consumer group its own name, or the groups skip each other's messages. Use the id that the sender chose,
// together with its account or tenant, as in acme/evt_1. A broker's id is second best, because a message that is
// published twice gets two:
// - Kafka: the original topic, partition, offset and timestamp, as in orders/3/1042/1798761600000, because offsets
//   restart in a recreated topic. A retry topic has its own offsets, so take the values from Spring's first
//   kafka_original-* headers if they are there. Only a sender's id survives mirroring to another cluster.
// - SQS: MessageId, which changes when you redrive a dead letter. From SNS, use the MessageId inside the envelope.
// - RabbitMQ: message_id, which the sender has to set. Delivery tags restart on each channel.
// - Redis: the name of the stream, and an entry id that Redis has generated.
//
// The libraries refuse an empty id, and what a missing value turns into: undefined, null, None, NaN, [object Object],
// <nil> and the nil UUID. They cannot see that in acme/null, so check the id before you join it to the account.
//
// Leave fields that change between deliveries, such as a counter of attempts, out of the payload. If a running consumer
// changes its ids, redelivered messages run again, and if it adds a payload, they fail. So choose a time after your
// deployment will have ended, and keep the old id and payload for messages that were created before it.
//
// FINDING A MESSAGE
//
// With EXECUTE on both functions, this query returns a row if billing has handled the id and still remembers it:
//
//     SELECT created_at FROM idempotency.idempotency_lookup(
//       idempotency.idempotency_key('messages')::text,
//       idempotency.idempotency_key('billing', 'acme/evt_1')::text)
//     WHERE outcome = 'completed';
//
// LIMITS
//
// - Do not partition a key table that holds messages. Their keys are hashes, so they fall into the time ranges of
//   future partitions, which can then not be created.
// - In the SQL-only installation, handle fewer than 60 messages per transaction. Each takes a subtransaction, and more
//   than 64 slow down other sessions.
// - All messages share one principal, so many concurrent consumers create multixacts, as many guests do
//   (docs/scaling.md). The first message adds that row to principals, and others wait for its commit. If principals is
//   your own table, the error names the row to insert.
// - Under row-level security, a consumer that uses the SQL sets app.principal to idempotency_key('messages') for both
//   calls.
#pragma once

#include <chrono>
#include <functional>
#include <string>

#include "idempotency/core/export.hpp"
#include "idempotency/error.hpp"
#include "idempotency/transaction.hpp"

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

/// Like handle_once above, but in a Transaction, such as a handler's. Its deadline also covers our statements.
IDEMPOTENCY_EXPORT bool handle_once(Transaction& transaction, const Message& message,
                                    const std::function<void()>& callback);

}  // namespace idempotency
