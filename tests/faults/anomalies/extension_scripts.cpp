// The scripts.
#include "extension_scripts.hpp"

namespace {

const std::string body = R"({"id": 7})";
const std::string insert_effect = "INSERT INTO effects VALUES ('<key>')";
const std::string complete = "SELECT idempotency_complete('<principal>', '<key>', 201, '" + body + "')";
const std::vector<std::string> keyed_write{"BEGIN", insert_effect, "SELECT outcome FROM <begin>", complete, "COMMIT"};

const std::string one_effect_and_replay =
    "(SELECT count(*) FROM effects WHERE note = '<key>') = 1 AND (SELECT outcome || response_status || response_body FROM <begin>) = 'replay201" +
    body + "'";
const std::string no_effect = "NOT EXISTS (SELECT FROM effects WHERE note = '<key>')";
const std::string key_is_free = "NOT EXISTS (SELECT FROM idempotency_keys WHERE key = '<key>')";
const std::string neither = no_effect + " AND " + key_is_free;
const std::string nothing_expired = "NOT EXISTS (SELECT FROM idempotency_keys WHERE expires_at < now())";

const std::string save_final = "idempotency_save_final('<principal>', '<key>', 'a', sha256('x'), 404, '{\"no\": 1}'";
const std::string long_document = "'[' || repeat('{\"z\": 1.50, \"a\": \"x\"},', 300) || '0]'";

/// Rows of expired keys: so many, a minute apart, the newest a minute old.
std::string expired_keys(int count) {
    return "INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at) SELECT '<principal>',"
           " gen_random_uuid(), 'a', sha256('x'), now() - n * interval '1 min' FROM generate_series(1, " +
           std::to_string(count) + ") AS n";
}

void add_requests(std::vector<Script>& scripts) {
    scripts.push_back({.name = "started",
                       .statements = keyed_write,
                       .brings = "started|" + body,
                       .done = one_effect_and_replay,
                       .undone = neither});
    scripts.push_back(
        {.name = "expired",
         .before = {"INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at) VALUES"
                    " ('<principal>', '<key>', 'a', sha256('y'), now() - interval '1 hour')"},
         .statements = keyed_write,
         .brings = "started|" + body,
         .done = one_effect_and_replay,
         .undone = no_effect});
    scripts.push_back({.name = "replay",
                       .before = keyed_write,
                       .statements = {"SELECT outcome, response_body FROM <begin>"},
                       .brings = "replay|" + body,
                       .done = one_effect_and_replay,
                       .undone = one_effect_and_replay});
    scripts.push_back(
        {.name = "reuse",
         .before = keyed_write,
         .statements = {"SELECT outcome FROM idempotency_begin('<principal>', '<key>', 'a', sha256('y'))"},
         .brings = "reuse",
         .done = one_effect_and_replay,
         .undone = one_effect_and_replay});
    scripts.push_back({.name = "in_progress",
                       .statements = {"SET lock_timeout = 1",
                                      "DO $$ BEGIN PERFORM <begin>; EXCEPTION WHEN SQLSTATE 'IK001' THEN"
                                      " PERFORM set_config('test.outcome', 'in_progress', false); END $$",
                                      "SELECT current_setting('test.outcome')"},
                       .brings = "in_progress",
                       .held_by_another = true});
    scripts.push_back(
        {.name = "request",
         .statements = {"BEGIN",
                        "SELECT status IS NULL FROM idempotency_begin_request('<principal>', '\"<key>\"',"
                        " 'a', sha256('x'))",
                        insert_effect,
                        "SELECT body FROM idempotency_end_request('<principal>', '<key>', 201, '" + body + "')",
                        "COMMIT"},
         .brings = "t|" + body,
         .done = one_effect_and_replay,
         .undone = neither});
    scripts.push_back(
        {.name = "savepoints_and_many_keys",
         .statements = {"BEGIN", insert_effect, "SAVEPOINT s", "SELECT outcome FROM <begin>", "ROLLBACK TO s",
                        "DO $$ DECLARE k uuid; BEGIN FOR i IN 1..5 LOOP k := gen_random_uuid(); PERFORM"
                        " idempotency_begin('<principal>', k, 'a', sha256('x')); PERFORM"
                        " idempotency_complete('<principal>', k, 200); END LOOP; END $$",
                        "SELECT outcome FROM <begin>", complete, "COMMIT"},
         .brings = "started|started|" + body,
         .done = one_effect_and_replay,
         .undone = neither});
    scripts.push_back({.name = "large_body",
                       .statements = {"BEGIN", insert_effect, "SELECT outcome FROM <begin>",
                                      "SELECT length(idempotency_complete('<principal>', '<key>', 201, to_jsonb((SELECT"
                                      " string_agg(md5(n::text), '') FROM generate_series(1, 2000) AS n)))::text)",
                                      "COMMIT"},
                       .brings = "started|64002",
                       .done = "(SELECT length(response_body::text) = 64002 FROM <begin>)",
                       .undone = neither});
    scripts.push_back({.name = "save_final",
                       .statements = {"SELECT outcome FROM " + save_final + ")"},
                       .brings = "replay",
                       .done = "(SELECT outcome || response_status = 'replay404' FROM <begin>)",
                       .undone = key_is_free});
}

void add_protocol(std::vector<Script>& scripts) {
    const std::string request =
        "jsonb_build_object('user', '<principal>', 'key', '<key>', 'action', 'a', 'fingerprint', encode(sha256('x'), 'hex'))";
    const auto keep_claim = [](const std::string& members) {
        return "SELECT next, set_config('test.claim', claim::text, true) IS NULL FROM idempotency_open(" + members +
               ")";
    };
    const auto close = [](const std::string& response, const std::string& bytes) {
        return "SELECT next FROM idempotency_close(current_setting('test.claim')::json, '" + response + "', '" + bytes +
               "')";
    };
    const std::string open = "SELECT next FROM idempotency_open(" + request + ")";
    scripts.push_back({.name = "open_and_close",
                       .statements = {"BEGIN", keep_claim(request), "SAVEPOINT operation", insert_effect,
                                      close(R"({"status": 201})", body), "COMMIT"},
                       .brings = "run|f|commit",
                       .done = one_effect_and_replay,
                       .undone = neither});
    scripts.push_back(
        {.name = "binary_response",
         .statements = {"BEGIN", keep_claim(request), close(R"({"status": 200})", R"(\xff00)"), open, "COMMIT"},
         .brings = "run|f|commit|send",
         .done = "NOT (" + key_is_free + ")",
         .undone = key_is_free});
    scripts.push_back({.name = "step",
                       .statements = {"BEGIN", keep_claim(request + R"( || '{"step": "charge"}')"), insert_effect,
                                      close("{}", body), "COMMIT"},
                       .brings = "run|f|commit",
                       .done = "(SELECT response_status = 102 FROM idempotency_keys WHERE key = '<key>')",
                       .undone = neither});
    scripts.push_back({.name = "open_after_waiting",
                       .statements = {"SET lock_timeout = 1", open},
                       .brings = "send",
                       .held_by_another = true});
}

void add_functions(std::vector<Script>& scripts) {
    scripts.push_back({.name = "fingerprint",
                       .statements = {"SELECT length(idempotency_fingerprint('post', '/orders', convert_to(" +
                                      long_document + ", 'UTF8')))"},
                       .brings = "32"});
}

void add_maintenance(std::vector<Script>& scripts) {
    scripts.push_back({.name = "cleanup",
                       .before = {expired_keys(3)},
                       .statements = {"CALL idempotency_cleanup(2)"},
                       .brings = "",
                       .done = nothing_expired});
    // One partition to drop, some to make, and in the default partition a key to keep and a key to delete.
    const auto first_key = [](const std::string& time) {
        return "rpad(lpad(to_hex((extract(epoch FROM " + time + ") * 1000)::bigint), 12, '0'), 32, '0')::uuid";
    };
    const std::string an_hour_ago = first_key("now() - interval '1 hour'");
    const std::string end_of_the_last = first_key("now() + interval '11 hours'");
    const std::string behind_the_last = first_key("now() + interval '11 hours 1 second'");
    scripts.push_back(
        {.name = "maintain_partitions",
         .before =
             {"DELETE FROM idempotency_keys_default",  // or a key of the last run can lie in a new partition
              "DO $$ DECLARE p regclass; BEGIN FOR p IN SELECT inhrelid FROM pg_inherits WHERE inhparent ="
              " 'idempotency_keys'::regclass LOOP IF p <> 'idempotency_keys_default'::regclass THEN EXECUTE"
              " 'DROP TABLE ' || p; END IF; END LOOP; EXECUTE format('CREATE TABLE idempotency_keys_old PARTITION"
              " OF idempotency_keys FOR VALUES FROM (MINVALUE) TO (%L)', " +
                  an_hour_ago +
                  "); EXECUTE format("
                  "'CREATE TABLE idempotency_keys_last PARTITION OF idempotency_keys FOR VALUES FROM (%L) TO (%L)', " +
                  an_hour_ago + ", " + end_of_the_last + "); END $$",
              // A gap, so that the first runs plan the statements for it too. Later they would look like a leak.
              "CREATE TABLE idempotency_keys_far PARTITION OF idempotency_keys FOR VALUES"
              " FROM ('fff00000-0000-0000-0000-000000000000') TO ('fff10000-0000-0000-0000-000000000000')",
              // The cleanup runs as the table's owner, who also owns the partitions that it creates.
              "ALTER TABLE idempotency_keys_old OWNER TO idempotency_owner",
              "ALTER TABLE idempotency_keys_last OWNER TO idempotency_owner",
              "ALTER TABLE idempotency_keys_far OWNER TO idempotency_owner",
              "INSERT INTO idempotency_keys (principal_id, key, action, request_sha256, expires_at) VALUES"
              " ('<principal>', '00000000-0000-7000-8000-000000000001', 'a', sha256('x'), now() - interval '1 h'),"
              " ('<principal>', " +
                  behind_the_last +
                  ", 'a', sha256('x'), now() + interval '1 hour'),"
                  " ('<principal>', 'ffffffff-0000-7000-8000-000000000001', 'a', sha256('x'), now() - interval '1 h')"},
         .statements = {"CALL idempotency_cleanup()"},
         .brings = "",
         .done = "(SELECT count(*) = 1 AND min(expires_at) > now() FROM idempotency_keys) AND EXISTS (SELECT FROM"
                 " idempotency_keys_default) AND to_regclass('idempotency_keys_old') IS NULL AND (SELECT count(*) > 3"
                 " FROM pg_inherits WHERE inhparent = 'idempotency_keys'::regclass)",
         .undone = "(SELECT count(*) = 1 FROM idempotency_keys WHERE expires_at > now())",
         .partitioned = true});
}

}  // namespace

std::vector<Script> extension_scripts() {
    std::vector<Script> scripts;
    add_requests(scripts);
    add_protocol(scripts);
    add_functions(scripts);
    add_maintenance(scripts);
    return scripts;
}
