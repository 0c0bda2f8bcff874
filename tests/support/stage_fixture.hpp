// A stage on a database of its own, with a table of effects that handlers write to.
#pragma once

#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <algorithm>
#include <atomic>
#include <functional>
#include <memory>
#include <mutex>
#include <nlohmann/json.hpp>
#include <set>
#include <string>
#include <vector>

#include "idempotency/stage.hpp"
#include "short_attempts.hpp"
#include "test_database.hpp"

/// Remembers every event as one word with its details.
class RecordingObserver final : public idempotency::Observer {
public:
    void observe(const idempotency::Event& event) noexcept override {
        static constexpr const char* names[] = {"started",    "replayed", "refused",  "stored",
                                                "not_stored", "retried",  "in_doubt", "failed"};
        std::string line = names[static_cast<int>(event.kind)];
        line += event.status != 0 ? " " + std::to_string(event.status) : "";
        line += event.detail.empty() ? "" : " " + std::string(event.detail);
        const std::scoped_lock lock(mutex_);
        events_.push_back(std::move(line));
        correlation_ids_.emplace(event.correlation_id);
        last_claim = std::max(event.claim_duration, last_claim.load());
    }

    void warn(std::string_view action, std::string_view text) override {
        const std::scoped_lock lock(mutex_);
        events_.push_back("warned " + std::string(action) + ": " + std::string(text));
    }

    [[nodiscard]] std::vector<std::string> events() const {
        const std::scoped_lock lock(mutex_);
        return events_;
    }

    /// Of all events.
    [[nodiscard]] std::set<std::string> correlation_ids() const {
        const std::scoped_lock lock(mutex_);
        return correlation_ids_;
    }

    std::atomic<std::chrono::nanoseconds> last_claim{};  ///< the longest one

private:
    mutable std::mutex mutex_;
    std::vector<std::string> events_;
    std::set<std::string> correlation_ids_;
};

class StageTest : public ::testing::Test {
protected:
    using Context = idempotency::Context;
    using Handler = idempotency::Handler;
    using Operation = idempotency::Operation;
    using Request = idempotency::http::Request;
    using Response = idempotency::http::Response;
    using Transaction = idempotency::Transaction;
    using json = nlohmann::json;

    explicit StageTest(std::chrono::milliseconds lock_timeout = std::chrono::seconds(5))
        : pool(database.conninfo(), 64, {.lock_timeout = lock_timeout}) {
        database.value("CREATE TABLE effects (note text)");
        actor.principal_id = idempotency::Uuid::parse(database.new_principal());
        options.observer = &observer;
        use(pool);
    }

    /// From now on requests go to a stage with the options as they are, on these connections.
    void use(idempotency::ConnectionSource& source) { stage = std::make_unique<idempotency::Stage>(source, options); }

    /// A request with a key; `key` empty: without the header.
    [[nodiscard]] static Request request(const std::string& key, std::string body = R"({"sku":"A-1"})") {
        Request made{"POST", "/api/v1/orders", {}, std::move(body)};
        if (!key.empty()) {
            made.headers.add("Idempotency-Key", key);
        }
        return made;
    }

    Response send(const Request& made, const Handler& handler) {
        return stage->handle(
            operation, [this](const Request&) { return actor; }, made, handler);
    }

    /// Doubles options.deadline while `send_one` gets a 5xx, because no short deadline suits a busy machine.
    /// @return the last status
    int status_with_enough_time(idempotency::ConnectionSource& source, const std::function<Response()>& send_one) {
        for (options.deadline = std::chrono::milliseconds(300);; options.deadline *= 2) {
            use(source);
            const int status = send_one().status;
            if (status < 500 || options.deadline > std::chrono::seconds(30)) {
                return status;
            }
        }
    }

    /// A handler that writes an effect and responds with 201; each run makes another resource.
    [[nodiscard]] Handler creating() {
        return [this](const Request&, Context& context) {
            ++runs;
            const auto row =
                context.transaction().execute("INSERT INTO effects VALUES ('created') RETURNING gen_random_uuid()");
            return Response::json(201,
                                  R"({"id":")" + row[0][0].as<std::string>() + R"(","version":1,"zeta":[1.0, 2]})");
        };
    }

    /// A handler that writes an effect and responds with `status` with a problem.
    [[nodiscard]] static Handler responding(int status, const std::string& code = "test_code") {
        return [=](const Request&, Context& context) {
            context.transaction().execute("INSERT INTO effects VALUES ('wrong')");
            return context.problem(status, code, "A test.");
        };
    }

    /// Raises an error with this SQLSTATE in the handler's transaction.
    static void raise(Context& context, const std::string& sqlstate) {
        context.transaction().execute("DO $$ BEGIN RAISE EXCEPTION 'a test' USING ERRCODE = '" + sqlstate +
                                      "'; END $$");
    }

    static void write(Transaction& transaction, const std::string& note) {
        transaction.execute("INSERT INTO effects VALUES ($1)", {note});
    }

    [[nodiscard]] static Response created() { return Response::json(201, "{}"); }

    /// The notes of the effects in alphabetical order, with commas between them.
    [[nodiscard]] std::string notes() const {
        return database.value("SELECT string_agg(note, ',' ORDER BY note) FROM effects");
    }

    /// How many events and warnings contain this text.
    [[nodiscard]] std::ptrdiff_t logged(std::string_view text) const {
        return std::ranges::count_if(observer.events(),
                                     [&](const std::string& event) { return event.find(text) != std::string::npos; });
    }

    [[nodiscard]] int effects() const { return std::stoi(database.value("SELECT count(*) FROM effects")); }
    [[nodiscard]] int keys() const { return std::stoi(database.value("SELECT count(*) FROM idempotency_keys")); }

    [[nodiscard]] static std::string code(const Response& response) {
        const json document = json::parse(response.body, nullptr, false);
        return document.is_object() ? document.value("code", "") : "";
    }
    [[nodiscard]] static std::string header(const Response& response, std::string_view name) {
        return std::string(response.headers.get(name).value_or(""));
    }

    /// A client compares everything but the headers that belong to one request.
    static void expect_same_response(const Response& first, const Response& replay) {
        EXPECT_EQ(replay.status, first.status);
        EXPECT_EQ(replay.body, first.body);
        for (const char* name : {"Content-Type", "ETag", "Location"}) {
            EXPECT_EQ(header(replay, name), header(first, name));
        }
        EXPECT_EQ(header(first, "Idempotent-Replay"), "");
        EXPECT_EQ(header(replay, "Idempotent-Replay"), "true");
    }

    ShortAttempts short_attempts;
    TestDatabase database;
    RecordingObserver observer;
    idempotency::Pool pool;
    idempotency::StageOptions options;
    std::unique_ptr<idempotency::Stage> stage;
    idempotency::Actor actor;
    Operation operation{.action = "orders.create", .keyed = true, .key_required = false};
    std::atomic<int> runs{0};
};

/// Here nobody waits for a lock longer than a tenth of a second.
class ImpatientStageTest : public StageTest {
protected:
    ImpatientStageTest() : StageTest(std::chrono::milliseconds(100)) {}
};
