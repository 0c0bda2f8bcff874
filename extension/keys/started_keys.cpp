// The keys that this transaction started, kept right across savepoints, and the check before COMMIT.
#include "keys/started_keys.hpp"

#include <algorithm>
#include <list>
#include <map>
#include <utility>

#include "pg/boundary.hpp"
#include "sqlstates.hpp"

namespace idempotency::started_keys {
namespace {

struct Progress {
    StartedRow row;
    SubTransactionId started_in = InvalidSubTransactionId;
    SubTransactionId completed_in = InvalidSubTransactionId;  ///< InvalidSubTransactionId: in progress

    /// The server commits or rolls back start and end together, or has rolled back the start. Nobody has to ask about the key again.
    [[nodiscard]] bool settled() const noexcept { return started_in == completed_in; }
};

// Without the settled keys: an import that completes one key after the other keeps one entry here.
using Keys = std::map<std::pair<Uuid, Uuid>, Progress>;  // by principal_id and key
Keys keys;

/// The keys that were started or completed in an open subtransaction. Its end concerns no others.
struct Touched {
    SubTransactionId in;
    std::list<Keys::key_type> keys;
};
std::list<Touched> touched;  ///< the innermost subtransaction last

void touch(const Keys::key_type& key) {
    const SubTransactionId current = GetCurrentSubTransactionId();
    if (current == TopSubTransactionId) {
        return;
    }
    if (touched.empty() || touched.back().in != current) {
        touched.push_back({current, {}});
    }
    touched.back().keys.push_back(key);
}

void check_all_completed() {
    if (std::ranges::any_of(keys,
                            [](const auto& entry) { return entry.second.completed_in == InvalidSubTransactionId; })) {
        pg::fail(sqlstates::key_left_in_progress, "an idempotency key is still in progress",
                 "This transaction started a key and did not complete it.",
                 "Call idempotency_complete or idempotency_end_request before COMMIT, or ROLLBACK.");
    }
}

void on_transaction_event(XactEvent event, void*) {
    switch (event) {
        case XACT_EVENT_PRE_COMMIT:
        case XACT_EVENT_PRE_PREPARE:
            pg::guarded(check_all_completed);
            break;
        case XACT_EVENT_COMMIT:
        case XACT_EVENT_PREPARE:
        case XACT_EVENT_ABORT:
            keys.clear();
            touched.clear();
            break;
        default:
            break;
    }
}

/// Hands the keys of a committed subtransaction to its parent. Needs no memory, since the server cannot cope with an error here.
void hand_over(SubTransactionId parent) {
    const auto ended = std::prev(touched.end());
    if (parent == TopSubTransactionId) {
        touched.pop_back();
    } else if (ended == touched.begin() || std::prev(ended)->in != parent) {
        ended->in = parent;
    } else {
        std::prev(ended)->keys.splice(std::prev(ended)->keys.end(), ended->keys);
        touched.pop_back();
    }
}

void on_subtransaction_event(SubXactEvent event, SubTransactionId ended, SubTransactionId parent, void*) {
    const bool commits = event == SUBXACT_EVENT_COMMIT_SUB;
    if ((!commits && event != SUBXACT_EVENT_ABORT_SUB) || touched.empty() || touched.back().in != ended) {
        return;
    }
    const SubTransactionId heir = commits ? parent : InvalidSubTransactionId;
    for (const Keys::key_type& key : touched.back().keys) {
        const auto found = keys.find(key);
        if (found == keys.end()) {
            continue;  // it was touched twice, and is settled
        }
        Progress& progress = found->second;
        progress.started_in = progress.started_in == ended ? heir : progress.started_in;
        progress.completed_in = progress.completed_in == ended ? heir : progress.completed_in;
        if (progress.settled()) {
            keys.erase(found);
        }
    }
    if (commits) {
        hand_over(parent);
    } else {
        touched.pop_back();
    }
}

}  // namespace

void watch_transactions() {
    RegisterXactCallback(on_transaction_event, nullptr);
    RegisterSubXactCallback(on_subtransaction_event, nullptr);
}

void add(const Uuid& principal_id, const Uuid& key, const StartedRow& row) {
    touch({principal_id, key});
    keys.insert_or_assign({principal_id, key}, Progress{row, GetCurrentSubTransactionId(), InvalidSubTransactionId});
}

const StartedRow* in_progress(const Uuid& principal_id, const Uuid& key) {
    const auto found = keys.find({principal_id, key});
    return found != keys.end() && found->second.completed_in == InvalidSubTransactionId ? &found->second.row : nullptr;
}

void complete(const Uuid& principal_id, const Uuid& key) {
    const auto found = keys.find({principal_id, key});
    if (found == keys.end()) {
        return;
    }
    found->second.completed_in = GetCurrentSubTransactionId();
    if (found->second.settled()) {
        keys.erase(found);
    } else {
        touch(found->first);
    }
}

}  // namespace idempotency::started_keys
