"""The faults that faults.py plants in the reference library, each with the test that finds it."""
from typing import NamedTuple


class Fault(NamedTuple):
    test: str
    right: str  # text that the library has in exactly one place
    wrong: str


# The handler fails if its client has closed the connection.
STOP_AT_HANG_UP = """route, lambda session: [script.respond(session)][
    bool(__import__("select").select([self.connection], [], [], 0)[0])])"""

# A statement outside of the handler's transactions goes straight to the connection.
SEND_UNREAD = (
    "with self._own_transaction(keeps_settings=only_sets(statement)) as transaction:",
    "with contextlib.nullcontext(self._connection) as transaction:",
)

# SET TRANSACTION READ ONLY outlasts the handler's transaction, so each retry gets a 503.
KEEP_READ_ONLY = ("self._refuse(str(error))", "raise psycopg.errors.ReadOnlySqlTransaction()")

# The turn of a key begins before its body has arrived.
READ_IN_TURN = (
    "body = self.rfile.read(length)",
    """with vars(self.server).setdefault(self.headers["Idempotency-Key"], threading.Lock()):
            body = self.rfile.read(length)""",
)

# The library takes a connection of the pool, although the request has prepared one.
IGNORE_PREPARED = ("if prepared is None:", "if True:")

# The library takes a session that PostgreSQL has ended for idling for any lost connection.
RUN_AGAIN_AFTER_IDLING = ("idle_limit.total_seconds() or math.inf", "math.inf")

# The library knows only the limit for idling.
RUN_SLOW_HANDLER_AGAIN = ("LONG_ATTEMPT_SECONDS = 1", "LONG_ATTEMPT_SECONDS = math.inf")

REFUSE_WITHOUT_A_CODE = ("response.status, code_of(response))", "response.status)")
HIDE_UNKNOWN_OUTCOME = ("if is_unknown:", "if False:")
HIDE_LOST_KEY = ('elif "marked" in told', "elif False")
REPAIR_KEY = ('"\\ufffd", key)', '"\\ufffd", key.replace("undefined", "order-1"))')
HIDE_FAILURE = ('report("failed", 503', 'report("not_stored", 503')

# Close does not learn of the errors that the handler has caught.
HIDE_SQLSTATES = ('"sqlstates": watcher.sqlstates', '"sqlstates": []')

# The library decides by itself that a commit needs the mark.
ALWAYS_MARK = (
    "self._store.mark(connection, self._claim, always=False)",
    "self._store.mark(connection, self._claim, always=True)",
)

# The library takes a thrown response for a failure.
FAIL_IF_THROWN = ("return thrown.response", "raise")


def for_both(test: str, right: str, wrong: str) -> list[Fault]:
    return [Fault(test, right, wrong), Fault(f"own_{test}", right, wrong)]


FAULTS = [
    # Open
    Fault(
        "retry_gets_the_stored_response",
        'connection.execute("COMMIT").statusmessage',
        'connection.execute("ROLLBACK") and "COMMIT"',
    ),
    Fault("request_without_a_key_is_left_alone", "not (has_key or route.is_key_required)", "False"),
    Fault(
        "missing_key_gets_400_where_it_is_required", "(has_key or route.is_key_required)", "has_key"
    ),
    Fault("action_is_stored", '"action": route.action', '"action": "other"'),
    Fault(
        "uuid_of_a_user_is_the_principal", '"user": request.user', '"user": f"user {request.user}"'
    ),
    Fault("tenant_is_part_of_the_principal", '"tenant": request.tenant', '"tenant": None'),
    Fault("route_has_its_own_ttl", "route.ttl", "None"),
    Fault("key_with_an_older_fingerprint_is_replayed", "route.older_fingerprints", "None"),
    Fault("location_is_made_from_the_id_in_the_body", "route.location", "None"),
    Fault("problem_has_the_correlation_id", "request.correlation_id", "None"),
    Fault("unknown_principal_gets_401_if_none_is_created", "route.create_principal", "None"),
    Fault("two_header_lines_get_400", '",".join(request.key_lines)', "request.key_lines[0]"),
    Fault("hidden_field_is_a_key", "form_keys(request),", "[],"),
    Fault(
        "autosave_does_not_spend_the_key_of_its_form", "is_by_script(request.headers),", "False,"
    ),
    Fault("different_hidden_fields_get_400", "form_keys(request),", "form_keys(request)[:1],"),
    Fault("hidden_field_of_an_upload_is_a_key", 'media_type == "multipart/form-data"', "False"),
    Fault(
        "derived_key_comes_from_the_claim",
        'claim["principal_id"], claim["key"], purpose',
        'claim["key"], claim["principal_id"], purpose',
    ),
    Fault(
        "new_user_does_not_wait_for_the_first_request",
        "            commit(connection)\n        if opened",
        "            opened = self._store.open(connection, self._request, None)\n        if opened",
    ),
    Fault("adding_a_principal_is_not_an_attempt", "attempts -= 1", "pass"),
    Fault("adding_a_principal_again_is_an_attempt", "has_added_principal = True", "pass"),
    Fault(
        "lost_reply_to_commit_gets_the_first_response",
        "self._request, self._previous",
        "self._request, None",
    ),
    Fault(
        "hook_runs_after_a_lost_reply_to_commit",
        "return self._in_doubt",
        "return Outcome(self._in_doubt.reply)",
    ),
    # Guests
    Fault(
        "retry_of_a_guest_gets_the_stored_response",
        'members["user"] is None',
        "request.user is None",
    ),
    Fault(
        "id_of_a_guest_stays_out_of_the_database",
        "hashlib.sha256(request.guest.encode()).hexdigest()",
        "request.guest",
    ),
    Fault(
        "id_of_a_guest_is_in_no_row",
        'hashlib.sha256(request.guest.encode()).hexdigest(), "guest": True',
        'request.guest, "guest": False',
    ),
    Fault("key_of_a_guest_is_stored_under_the_hash_of_the_id", "hashlib.sha256", "hashlib.sha1"),
    Fault("guests_do_not_share_keys", "request.guest.encode()", 'b"guest"'),
    Fault("guest_does_not_share_keys_with_a_user", '"guest": True', '"guest": False'),
    # The fingerprint
    Fault("body_beyond_a_limit_is_refused", "if count > limit:", "if count > limit + 1:"),
    Fault("other_body_gets_422", "request.body, request.content_type", 'b"", request.content_type'),
    Fault("other_query_gets_422", "request.target", 'request.target.partition("?")[0]'),
    Fault("boundary_of_an_upload_does_not_count", "request.content_type, route", '"", route'),
    Fault("ignored_field_does_not_count", "route.ignore,", "(),"),
    *(
        Fault(mode + test, right, wrong)
        for mode in ("", "own_")
        for test, right, wrong in [
            ("hash_of_ignored_fields_stays_out_of_the_database", "if may_replace_draft", "if True"),
            ("key_from_before_the_ignored_fields_is_replayed", "reply.is_reuse", "False"),
            ("draft_from_before_the_ignored_fields_is_replayed", "if may_replace_draft", "if 0"),
        ]
    ),
    # Close
    Fault(
        "first_response_has_the_bytes_of_the_replay",
        "response.body if reply.body is None else reply.body",
        "response.body",
    ),
    Fault("only_the_first_response_has_cookies", "kept | on_top", "on_top"),
    Fault("location_is_made_from_the_id_in_the_body", "kept | on_top", "response.headers"),
    Fault("headers_are_replayed", '{"headers": headers}', "{}"),
    Fault(
        "binary_body_is_replayed",
        'reply.body or b""',
        '(reply.body or b"").decode(errors="replace").encode()',
    ),
    Fault(
        "final_error_is_stored_without_its_write",
        'connection.execute(f"ROLLBACK TO {savepoint}")',
        "pass",
    ),
    Fault(
        "temporary_error_is_sent_and_not_stored",
        "responses[-1] if reply.status is None",
        "Response(responses[-1].status) if reply.status is None",
    ),
    Fault("conflict_behind_an_error_response_runs_again", "= shared.sqlstates", "= []"),
    Fault("again_counts_as_an_attempt", 'outcome.reply.next == "commit_and_again" and ', ""),
    Fault("caught_error_can_become_a_final_error", "ROLLBACK TO {name}; RELEASE {name}", "SELECT"),
    Fault("handler_can_name_the_resource", "response.resource_id", "None"),
    Fault("page_after_an_outside_effect_is_replayed", "route.has_effect", "False"),
    Fault("secret_is_shown_once", '"secret": True', '"secret": False'),
    # The eight rules
    Fault(
        "inner_transaction_commits_with_the_request",
        "with database.transaction() as inner:\n                    return",
        "with Pool(self._store).transaction() as inner:\n                    return",
    ),
    Fault(
        "handler_cannot_hit_the_savepoint_of_the_library",
        'f"idempotency_{secrets.token_hex(8)}"',
        '"operation"',
    ),
    Fault(
        "failure_of_the_real_commit_gets_500",
        'raise RuntimeError("something wrote after idempotency_close") from None',
        "raise\n    except psycopg.IntegrityError:\n        return",
    ),
    Fault(
        "nothing_leaves_before_the_commit",
        "library = self.server.library",
        'library = self.server.library; self.wfile.write(b"HTTP/1.1 100 Continue\\r\\n\\r\\n")',
    ),
    Fault("commit_with_the_tag_rollback_has_failed", 'tag != "COMMIT"', "False"),
    Fault("request_body_stays_out_of_the_database", "request.correlation_id", "request.body.hex()"),
    Fault("secret_stays_out_of_the_database", "True}, None", "True}, response.body"),
    Fault(
        "secret_of_an_error_stays_out_of_the_database",
        "not route.has_secret",
        "not route.has_secret or response.status >= 400",
    ),
    Fault(
        "secret_of_a_redirect_stays_out_of_the_database",
        '{name: "" for',
        "{name: response.headers[name] for",
    ),
    Fault(
        "hook_runs_after_the_commit",
        "session.hooks.append(lambda: self._execute_alone(text))",
        "self._execute_alone(text)",
    ),
    Fault(
        "hook_runs_once_after_a_conflict_and_a_retry",
        "run_hooks(outcome.hooks)",
        "run_hooks(outcome.hooks * 2)",
    ),
    Fault("hook_of_a_final_error_is_dropped", "session.hooks.clear()", "pass"),
    Fault("error_of_a_hook_changes_nothing", 'logging.exception("a hook has failed")', "raise"),
    Fault(
        "hook_can_use_the_last_connection_of_the_pool",
        "run_hooks(outcome.hooks)",
        "with self._store.connection():\n            run_hooks(outcome.hooks)",
    ),
    Fault(
        "copies_leave_the_pool_to_others_until_they_get_409",
        "self._turns.setdefault(name, Turn(threading.Lock()))",
        "Turn(threading.Lock())",
    ),
    Fault(
        "copies_leave_the_pool_to_others_until_they_get_409", "timeout=self.store.wait_timeout", ""
    ),
    Fault("users_do_not_share_keys", 'request["user"], key]', "key]"),
    Fault("tenants_do_not_share_keys", '[request["tenant"], ', "["),
    Fault(
        "hidden_field_with_nul_gets_400",
        'passable(part.content.decode("latin-1"))',
        'part.content.decode("latin-1")',
    ),
    Fault("wrapped_conflict_runs_again", "error.__cause__", "None"),
    Fault(
        "message_of_an_error_does_not_count",
        ".startswith(RUN_AGAIN)",
        '.startswith(RUN_AGAIN) or "deadlock" in str(error)',
    ),
    # Errors
    Fault("decision_serialization_failure", "MAX_ATTEMPTS = 4", "MAX_ATTEMPTS = 5"),
    Fault("fourth_attempt_can_succeed", "MAX_ATTEMPTS = 4", "MAX_ATTEMPTS = 3"),
    Fault("victim_of_a_deadlock_runs_again", '"40P01", ', ""),
    Fault("decision_session_terminated", '"57P01", ', ""),
    Fault("killed_session_runs_again", " or connection.closed", ""),
    Fault("decision_lost_connection", "return LOST", 'return ""'),
    Fault("decision_idle_in_transaction_timeout", '"55P03", ', '"55P03", "25P03", '),
    Fault("decision_disk_full", '"53", ', ""),
    Fault("decision_statement_timeout", "status in (409, 503)", "status == 409"),
    Fault("decision_unique_violation", '"53", ', '"53", "23", '),
    Fault(
        "search_path_of_the_handler_does_not_matter",
        "{self._prefix}idempotency_close",
        "idempotency_close",
    ),
    # Steps
    Fault("response_after_steps_is_replayed", 'if opened.next == "send":', "if False:"),
    Fault("retry_gets_the_result_of_a_step_that_is_done", "return {}, result", 'return {}, b"[]"'),
    Fault("name_of_a_step_cannot_be_used_twice", "if name in self.names:", "if False:"),
    Fault("no_step_runs_after_a_refused_one", "if self.refusal is not None:", "if False:"),
    Fault(
        "write_before_the_first_step_is_not_dropped_in_silence",
        'raise RuntimeError(f"the action {do} is not possible here")',
        "pass",
    ),
    # The law of one transaction
    Fault("rollback_as_text_loses_no_write", *SEND_UNREAD),
    Fault("caught_rollback_as_text_loses_no_write", *SEND_UNREAD),
    Fault("rollback_behind_comments_loses_no_write", *SEND_UNREAD),
    Fault("rollback_behind_a_statement_loses_no_write", *SEND_UNREAD),
    Fault(
        "commit_as_text_is_not_undone_in_silence",
        "if controls_transaction(statement):",
        "if statement == 'COMMIT':\n            return self._connection.execute('SELECT')\n        "
        "if False:",
    ),
    Fault("transaction_control_in_a_string_is_only_a_string", "    | '[^']*'\n", ""),
    Fault("set_local_ends_where_the_handler_commits", "settings.end()", "pass"),
    Fault("local_set_config_ends_where_the_handler_commits", '== "true")', '== "on")'),
    Fault("deferred_constraint_is_checked_where_the_handler_commits", "(self._check)", '("")'),
    Fault("deferred_constraint_is_checked_after_a_single_statement", "(self._check)", '("")'),
    Fault(
        "constraint_is_deferred_again_in_the_next_transaction",
        "(self._check)",
        '("SET CONSTRAINTS ALL IMMEDIATE")',
    ),
    Fault("caught_commit_of_a_procedure_loses_no_write", '"2D000", ', ""),
    Fault("caught_commit_of_a_procedure_loses_no_write", "if self._doom is not None:", "if False:"),
    Fault("released_advisory_lock_is_held_until_the_commit", '"pg_advisory_unlock" in', '"?" in'),
    Fault("rollback_does_not_take_other_work_along", "if self._is_in_transaction:", "if False:"),
    Fault("late_work_gets_a_connection_of_its_own", "self._has_responded = True", "pass"),
    Fault("local_role_ends_where_the_handler_commits", "settings.end()", "pass"),
    Fault("read_only_transaction_leaves_later_writes_alone", *KEEP_READ_ONLY),
    Fault("read_only_transaction_can_be_the_last", *KEEP_READ_ONLY),
    Fault("error_that_the_library_caused_is_not_stored", '"2D000", ', ""),
    # Own commits: the claim and the end
    Fault(
        "own_retry_gets_the_stored_response",
        "committed_response(response, closed) if",
        "response if",
    ),
    Fault(
        "own_request_of_a_new_user_runs", "added_principals <= MAX_ATTEMPTS", "not added_principals"
    ),
    Fault(
        "own_handlers_have_the_whole_pool",
        "response = handler(session)\n        except",
        "with self._store.connection():\n                response = handler(session)\n        "
        "except",
    ),
    Fault(
        "own_retry_gets_409_until_it_can_take_over",
        "elif time.monotonic() < deadline and self._waiting.may_wait(opened):",
        "elif opened.status == 409:",
    ),
    Fault(
        "own_handler_commits_nothing_after_a_takeover",
        "if self._is_watching:  # otherwise",
        "if False:  # otherwise",
    ),
    Fault("own_success_is_not_sent_after_a_takeover", "if closed.status is None", "if True"),
    Fault(
        "own_exception_before_a_write_frees_the_key",
        'response = problem(500, "internal_error")\n        hooks',
        "raise\n        hooks",
    ),
    Fault(
        "own_handler_does_not_run_again_after_a_conflict",
        "response = handler(session)\n        except",
        "response = _with_attempts(lambda: handler(session))\n        except",
    ),
    Fault("own_conflict_behind_a_200_is_not_stored", *HIDE_SQLSTATES),
    Fault(
        "own_lost_connection_behind_a_200_is_not_stored",
        "if sqlstate := sqlstate_of(error):\n                self.sqlstates",
        "if sqlstate := error.sqlstate:\n                self.sqlstates",
    ),
    Fault(
        "own_claim_gives_its_connection_back",
        "watcher.mark_first)\n        try:\n",
        "watcher.mark_first)\n        try:\n          with self._store.connection():\n",
    ),
    Fault("own_hook_is_an_effect_and_runs_once", "bool(hooks)", "False"),
    Fault("own_hook_of_an_error_response_is_dropped", " if response.status < 400 else []", ""),
    Fault(
        "own_secret_is_shown_once_and_stays_out_of_the_database",
        "response_members(response, self._route)",
        'response_members(response, Route(""))',
    ),
    Fault(
        "own_lost_reply_to_the_claim_does_not_block_the_key",
        "self._request, previous=None",
        'self._request | {"attempt": str(uuid.uuid4())}, previous=None',
    ),
    Fault("own_response_is_stored_when_the_database_is_back", "_in_background(close)", "pass"),
    # The law of own commits
    Fault("own_commit_marks", "return self._commit(connection)", "return connection.execute(text)"),
    Fault("own_single_write_marks", "SAVEPOINT|RELEASE|SET", "INSERT|SAVEPOINT|RELEASE|SET"),
    Fault("own_write_in_a_view_marks", "SAVEPOINT|RELEASE|SET", "SELECT|SAVEPOINT|RELEASE|SET"),
    Fault("own_write_in_a_select_marks", "SAVEPOINT|RELEASE|SET", "SELECT|SAVEPOINT|RELEASE|SET"),
    Fault(
        "own_write_in_a_block_marks",
        "self.mark_first()\n        return connection",
        "return connection",
    ),
    Fault("own_procedure_can_commit", "(SELECT|INSERT", "(DO|SELECT|INSERT"),
    Fault("own_second_statement_of_a_text_marks", "if len(statements) != 1:", "if False:"),
    Fault("own_commit_as_text_marks", "not controls_transaction(text)", 'text != "COMMIT"'),
    Fault(
        "own_commit_and_chain_marks", "(BEGIN|START|ROLLBACK|", "(COMMIT AND|BEGIN|START|ROLLBACK|"
    ),
    Fault("own_commit_after_a_read_marks", "if has_marked:", "if True:"),
    Fault(
        "own_failed_commit_does_not_end_the_watch",
        'result = connection.execute("COMMIT")',
        'has_marked and self.stop()\n        result = connection.execute("COMMIT")',
    ),
    Fault("own_read_only_after_a_write_marks", "refusal = error", "raise"),
    Fault(
        "own_read_only_after_a_write_marks",
        "connection.execute(HAS_WRITTEN).fetchall()[0][0]",
        "False",
    ),
    Fault("own_write_after_a_read_only_transaction_marks", "if has_marked:", "if True:"),
    Fault(
        "own_write_under_a_local_role_marks",
        "return self._commit(connection)",
        "return connection.execute(text)",
    ),
    Fault("own_reads_and_rollbacks_do_not_mark", "always=False", "always=True"),
    Fault(
        "own_mark_is_undone_with_a_failed_commit",
        "return self._commit(connection)",
        "return self._send_after_mark(connection, text)",
    ),
    Fault(
        "own_write_does_not_commit_if_the_mark_fails",
        "if self._is_watching:  # otherwise",
        "if False:  # otherwise",
    ),
    Fault("own_notification_marks", "NOTIFY|PG_NOTIFY", "NOTIFY"),
    Fault("own_mark_effect_survives_a_rollback", ", watcher.mark_first)", ")"),
    Fault(
        "own_marks_need_no_free_connection_of_the_pool",
        "self._lend(self._spare)",
        "self.connection()",
    ),
    Fault("own_late_write_after_a_success_commits", "        watcher.stop()\n", ""),
    Fault("own_late_write_after_a_failure_marks", 'claim["takeover_seconds"]', "0"),
    Fault("own_late_write_after_a_retry_is_refused", 'claim["takeover_seconds"]', "0"),
    # A client that goes away, and the headers of a response
    *for_both("json_that_breaks_off_spends_nothing", "if len(body) < length:", "if False:"),
    *for_both("form_that_breaks_off_spends_nothing", "if len(body) < length:", "if False:"),
    *for_both("upload_that_breaks_off_spends_nothing", "if len(body) < length:", "if False:"),
    *for_both("stalled_upload_does_not_block_its_retry", *READ_IN_TURN),
    *for_both("handler_runs_to_its_end_after_a_hang_up", "route, script.respond)", STOP_AT_HANG_UP),
    *for_both("content_length_of_the_handler_cuts_nothing", '("content-length", ', '("", '),
    *for_both("chunked_response_has_no_length_too", ', "transfer-encoding")', ', "")'),
    *for_both("body_without_a_type_keeps_its_bytes", 'headers["Content-Type"] = ""', "pass"),
    *for_both(
        "latin_1_in_a_header_arrives_as_without_a_key",
        "json.dumps(response), body]",
        r'json.dumps(response).replace(r"\u00e9", r"?"), body]',
    ),
    *for_both(
        "json_that_jsonb_refuses_is_replayed",
        "json.dumps(response), body]",
        r'json.dumps(response), body.replace(rb"\u0000", b"")]',
    ),
    *for_both(
        "text_beyond_ascii_is_accepted_in_a_request_and_a_header",
        "json.dumps(response), body]",
        r'json.dumps(response).replace(r"\u0080", r"?"), body]',
    ),
    Fault(
        "name_of_a_step_can_go_beyond_ascii",
        "[json.dumps(members),",
        '[json.dumps(members, ensure_ascii=False).encode().decode("ascii"),',
    ),
    # Bookkeeping
    Fault("own_bookkeeping_statement_lets_the_retry_run", *ALWAYS_MARK),
    Fault("own_bookkeeping_transaction_lets_the_retry_run", *ALWAYS_MARK),
    Fault(
        "own_write_after_bookkeeping_marks", "if has_marked:", "self.stop()\n        if has_marked:"
    ),
    Fault("own_write_beside_bookkeeping_marks", ALWAYS_MARK[0], "False"),
    # The log
    Fault("own_success_without_a_write_is_logged", "(watcher.has_marked or hooks)", "hooks"),
    Fault(
        "own_error_that_is_stored_after_a_temporary_error_is_logged",
        " and had_temporary_error:",
        ":",
    ),
    Fault("own_unknown_outcome_is_logged_with_its_remedies", "if is_new:", "if True:"),
    # A connection that the application has prepared
    Fault("waiting_retry_keeps_the_prepared_session", *IGNORE_PREPARED),
    Fault("steps_keep_the_prepared_session", *IGNORE_PREPARED),
    Fault(
        "lost_prepared_session_is_not_replaced",
        "if prepared is None:",
        "if prepared is None or prepared.closed:",
    ),
    Fault("own_handler_keeps_the_prepared_session", *IGNORE_PREPARED),
    Fault("own_waiting_retry_keeps_the_prepared_session", *IGNORE_PREPARED),
    Fault(
        "own_write_on_the_prepared_session_marks",
        "return self._send(connection, statement)",
        """is_prepared = connection is getattr(self._store._thread, "prepared", None)
            return (send_untouched if is_prepared else self._send)(connection, statement)""",
    ),
    Fault(
        "own_burst_with_early_connections_does_not_lock_up_the_pool",
        "def _open(self) -> Reply:\n        with self._store.connection()",
        "def _open(self) -> Reply:\n        with self._store._lend(self._store._pool)",
    ),
    # A request that deletes its own user
    Fault("user_can_delete_the_own_account", "route.create_principal", "None"),
    Fault("account_stays_if_a_retry_would_add_it_again", "route.create_principal", "False"),
    Fault("own_user_can_delete_the_own_account_after_a_mark", ", watcher.mark_first)", ")"),
    Fault("own_account_stays_if_its_deletion_is_the_first_write", '"IK008"', '""'),
    Fault("own_success_is_not_sent_after_a_refused_deletion", *HIDE_SQLSTATES),
    # Headers that decide how a body is stored
    Fault("etag_is_made_from_the_version_in_the_body", "kept | on_top", "response.headers"),
    Fault("json_with_a_digest_keeps_its_bytes", '!= "set-cookie"', '!= "content-digest"'),
    Fault("json_of_another_media_type_keeps_its_bytes", '!= "set-cookie"', '!= "content-type"'),
    Fault("location_without_a_body_is_replayed", '!= "set-cookie"', '!= "location"'),
    # Rules that are lists
    Fault("listed_4xx_frees_the_key", "status in route.temporary_statuses", "status in ()"),
    Fault("own_listed_5xx_frees_the_key", "status in route.temporary_statuses", "status == 423"),
    Fault(
        "status_that_is_not_listed_is_stored",
        "response.status in route.temporary",
        "response.status >= 400 and route.temporary",
    ),
    Fault("retry_gets_only_the_named_cookies", "        **cookies,\n", ""),
    Fault(
        "own_retry_gets_only_the_named_cookies",
        "name_of(cookie) in route.replay_cookies",
        "cookie.startswith(route.replay_cookies)",
    ),
    Fault("other_cookies_stay_out_of_the_database", ' if n.lower() != "set-cookie"}', "}"),
    # A service that accepts any key, and has own commits by default
    *for_both("any_key_is_replayed", "        **key_format,\n", ""),
    Fault(
        "any_key_is_replayed_after_steps",
        'self._request | {"step": name}',
        'self._request | {"step": name, "key_format": None}',
    ),
    Fault(
        "key_format_holds_only_for_its_service",
        "if route.key_format else {}",
        'if route.key_format else {"key_format": "text"}',
    ),
    Fault("own_listed_500_frees_the_key", "status in route.temporary_statuses", "status == 503"),
    Fault(
        "own_listed_500_frees_the_key_after_an_exception",
        "self._route.action)\n            response = problem(",
        "self._route.action)\n            self._route = Route('')\n            response = problem(",
    ),
    Fault(
        "atomic_route_among_own_commits_is_one_transaction",
        "if not route.is_atomic:",
        "if not route.is_atomic or route.key_format:",
    ),
    # A handler that is idle for too long
    Fault("idle_handler_gets_503_and_does_not_run_again", *RUN_AGAIN_AFTER_IDLING),
    Fault("idle_handler_that_goes_on_gets_503_and_does_not_run_again", *RUN_AGAIN_AFTER_IDLING),
    Fault("idle_step_gets_503_and_does_not_run_again", *RUN_AGAIN_AFTER_IDLING),
    # Other time limits
    Fault("slow_handler_whose_session_is_killed_does_not_run_again", *RUN_SLOW_HANDLER_AGAIN),
    Fault("slow_step_whose_session_is_killed_does_not_run_again", *RUN_SLOW_HANDLER_AGAIN),
    Fault(
        "slow_handler_whose_connection_is_cut_does_not_run_again",
        "= is_lost_connection(error) and",
        '= getattr(error, "sqlstate", None) and',
    ),
    Fault(
        "slow_handler_whose_commit_is_killed_does_not_run_again",
        "if self._was_cut_off:",
        "if False:",
    ),
    Fault(
        "slow_handler_gets_its_response_after_a_lost_reply_to_commit",
        " and self._in_doubt is None:",
        ":",
    ),
    Fault("slow_handler_runs_again_after_a_conflict", "= is_lost_connection(error) and", "="),
    Fault(
        "slow_open_whose_session_is_killed_is_tried_again",
        "opened = self._store.open(connection, self._request, self._previous)",
        """with self._watching_the_time(connection, began):
            opened = self._store.open(connection, self._request, self._previous)""",
    ),
    # Thrown responses
    Fault("thrown_redirect_keeps_the_write_and_is_replayed", *FAIL_IF_THROWN),
    Fault("own_thrown_redirect_keeps_the_write_and_is_replayed", *FAIL_IF_THROWN),
    Fault("own_thrown_429_lets_the_retry_run", *FAIL_IF_THROWN),
    # An empty id
    Fault("empty_user_id_is_no_user", "request.user or None", "request.user"),
    Fault("own_empty_user_id_is_no_user", "and request.guest:", "and request.guest is not None:"),
    Fault("empty_key_gets_400", 'members["key"] is not None', 'members["key"]'),
    Fault("own_empty_key_gets_400", 'members["key"] is not None', 'members["key"]'),
    Fault("key_undefined_gets_400", *REPAIR_KEY),
    Fault("own_key_undefined_gets_400", *REPAIR_KEY),
    Fault("own_client_follows_a_307_with_its_key", '"action": route.action', '"action": "any"'),
    # An old attempt
    Fault(
        "own_retry_does_not_wait_for_an_old_attempt",
        "self._waiting.may_wait(opened)",
        "opened.status == 409",
    ),
    Fault("own_retry_waits_for_a_slow_attempt_in_its_process", "if age_ms is None:", "if True:"),
    Fault("own_retry_waits_for_a_slow_attempt_in_another_process", "if may_be_alive", "if False"),
    # A lost mark
    Fault("own_retry_runs_if_the_only_commit_was_lost", "may_retry}", "False}"),
    Fault(
        "own_write_after_a_lost_commit_is_not_repeated",
        "-> Cursor:\n        self.is_single_commit = False",
        "-> Cursor:",
    ),
    Fault("own_effect_before_a_lost_commit_is_not_repeated", "may_retry}", "True}"),
    Fault(
        "own_effect_after_a_lost_commit_is_not_repeated",
        'takeover."""\n        self.is_single_commit = False',
        'takeover."""',
    ),
    Fault("own_hook_is_dropped_after_a_lost_commit", "if watcher.has_marked:", "if False:"),
    # A lost key
    Fault("own_sent_success_whose_write_was_lost_is_a_case", " and not self._is_sent", ""),
    Fault("own_loss_of_the_only_commit_is_reported", *HIDE_LOST_KEY),
    Fault("own_handler_that_outlives_its_release_is_a_case", *HIDE_UNKNOWN_OUTCOME),
    Fault("own_handler_that_outlives_its_retry_is_reported", *HIDE_LOST_KEY),
    Fault("own_handler_that_outlives_its_resolve_is_reported", *HIDE_LOST_KEY),
    # Events, and the log of a failure
    Fault("event_names_a_request_in_progress", *REFUSE_WITHOUT_A_CODE),
    Fault("own_event_names_a_request_in_progress", *REFUSE_WITHOUT_A_CODE),
    Fault("event_names_a_reused_key", *REFUSE_WITHOUT_A_CODE),
    Fault("own_event_names_a_reused_key", *REFUSE_WITHOUT_A_CODE),
    Fault("own_exception_after_the_mark_is_an_event_before_any_retry", *HIDE_UNKNOWN_OUTCOME),
    Fault("own_5xx_after_the_mark_is_an_event_and_so_is_its_retry", ">= 500 or r", "== 500 or r"),
    Fault("own_408_after_the_mark_is_an_unknown_outcome", " or response.status == 408", ""),
    Fault("own_lost_mark_is_an_event", *HIDE_UNKNOWN_OUTCOME),
    Fault("own_failure_whose_retry_runs_is_no_unknown_outcome", ' and "temporary" not in told', ""),
    Fault("conflict_in_each_attempt_is_one_failed_event", *HIDE_FAILURE),
    Fault("500_of_the_library_is_one_failed_event", *HIDE_FAILURE),
    Fault("503_of_the_library_is_one_failed_event", *HIDE_FAILURE),
    Fault("own_500_of_the_library_is_one_failed_event", *HIDE_FAILURE),
    Fault("own_503_of_the_library_is_one_failed_event", *HIDE_FAILURE),
    Fault("missing_grant_is_a_failed_event", *HIDE_FAILURE),
    Fault("own_missing_grant_is_a_failed_event", *HIDE_FAILURE),
    Fault("missing_grant_is_logged_with_its_role", '== "42501"', '== ""'),
    Fault("own_missing_grant_is_logged_with_its_role", '== "42501"', '== ""'),
    Fault("own_each_failure_after_the_mark_is_logged_with_its_key", *HIDE_UNKNOWN_OUTCOME),
    Fault("own_line_about_a_case_names_its_user", 'if request["tenant"]:', "if False:"),
    Fault("own_line_about_a_case_lacks_the_id_of_its_guest", 'if request["guest"]', "if False"),
    Fault("cookie_that_a_replay_drops_is_logged", "if dropped:", "if False:"),
    Fault("own_cookie_that_a_replay_drops_is_logged", "map(name_of, cookies_of", "(cookies_of"),
    Fault("cookie_that_is_replayed_is_not_logged", " if name not in route.replay_cookies", ""),
]

HIDE_SILENCE = ("DISCARDS_PER_SECOND = 5", "DISCARDS_PER_SECOND = 5; logging.disable()")
NO_DEADLINE = ("self._timeout + may_wait", "600")
FAULTS_IN_FAILOVERS = [
    Fault(prefix + test, *replacement)
    for prefix in ("", "own_")
    for test, replacement in {
        "silence_before_the_claim": (" or connection.closed", ""),
        "silence_during_the_handler": HIDE_SILENCE,
        "silence_at_the_close": HIDE_SILENCE,
        "silence_at_the_commit": HIDE_SILENCE,
        "claim_has_a_deadline": NO_DEADLINE,
        "close_has_a_deadline": NO_DEADLINE,
        "commit_has_a_deadline": NO_DEADLINE,
        "statement_of_the_handler_gets_no_new_deadline": (
            "members = dict(request)",
            "members = dict(request); threading.Timer(2, connection.cancel).start()",
        ),
        "read_only_sessions_are_replaced": ("self._discarded_at[0] < 1", "0"),
        "read_only_server_gets_no_storm_of_reconnects": ("_discarded_at[0] < 1", "_timeout < 0"),
        "new_password_reaches_all_connections": ("password=self.password, ", ""),
    }.items()
]
FAULTS += FAULTS_IN_FAILOVERS
