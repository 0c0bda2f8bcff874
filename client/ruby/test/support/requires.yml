# The files that a program could require in version 1.3, with their constants in PgIdempotency.
alone:
  generators/pg_idempotency/install_generator: [InstallGenerator]
  pg_idempotency: [SAFE_METHODS]
  pg_idempotency/advisory_locks: [AdvisoryLocks, AdvisoryLocks::FUNCTION, AdvisoryLocks::KEEP]
  pg_idempotency/errors: [Exhausted, Halt, Refused]
  pg_idempotency/events: [Event, Events]
  pg_idempotency/failure: [Failure, Failure::BROKEN_RULES, Failure::LOST,
    Failure::NEEDS_NO_TRANSACTION, Failure::TIMED_OUT]
  pg_idempotency/fingerprint: [Fingerprint]
  pg_idempotency/fingerprint/body: [Body, Body::CHUNK_SIZE, Body::POINTER, Body::UPLOAD,
    Body::URLENCODED]
  pg_idempotency/fingerprint/canonical_json: [CanonicalJson, CanonicalJson::CHARACTERS,
    CanonicalJson::DEPTH_MAX, CanonicalJson::ESCAPE, CanonicalJson::Invalid,
    CanonicalJson::LITERAL, CanonicalJson::NUMBER, CanonicalJson::SHORT_ESCAPES,
    CanonicalJson::SPACE, CanonicalJson::STRING]
  pg_idempotency/fingerprint/canonical_number: [CanonicalNumber, CanonicalNumber::DIGITS_MAX,
    CanonicalNumber::Decimal, CanonicalNumber::LEAST_EXPONENT, CanonicalNumber::PARTS,
    CanonicalNumber::POINTS, CanonicalNumber::SMALL_INTEGER]
  pg_idempotency/fingerprint/form_lines: [FormLines, FormLines::ALWAYS_IGNORED,
    FormLines::BROWSER_ESCAPES, FormLines::NUMBERED]
  pg_idempotency/fingerprint/multipart: [Multipart, Multipart::CHUNK_SIZE, Multipart::EMPTY_LINE,
    Multipart::PARAMETER, Multipart::Part]
  pg_idempotency/form: [Field, Form, Form::FIELD, Form::PAGES]
  pg_idempotency/guard: [Guard, Guard::HIDDEN_ERROR, Guard::ISOLATION_LEVELS, Guard::SAVEPOINT,
    Guard::WRITE_TAG]
  pg_idempotency/installation: [Installation, Installation::FILE, Installation::FIND,
    Installation::PLAIN_SQL, Installation::SCHEMA, Installation::TABLES]
  pg_idempotency/keys: [Keys, Keys::MEMORY_ADDRESS, Keys::UUID]
  pg_idempotency/limits: [Limits, Limits::TEXTS]
  pg_idempotency/local_state: [LocalState, LocalState::CHECK_COMMANDS, LocalState::CURSORS,
    LocalState::READ_SETTING, LocalState::RESTORE_SETTING]
  pg_idempotency/older_fingerprint: [OlderFingerprint, OlderFingerprint::UPLOAD]
  pg_idempotency/options: [Options]
  pg_idempotency/pattern: [Pattern, Pattern::FORM, Pattern::ONE_SEGMENT]
  pg_idempotency/retry: [Retry, Retry::ATTEMPTS, Retry::CONFLICTS, Retry::PAUSE_SECONDS,
    Retry::UNAVAILABLE]
  pg_idempotency/routes: [Routes, Routes::FORMAT, Routes::Rules]
  pg_idempotency/sql_text: [SqlText, SqlText::CONTROL, SqlText::FOR_SESSION,
    SqlText::FUNCTION_BODY, SqlText::KEYWORD, SqlText::NO_SETTINGS, SqlText::OTHER_NAMES,
    SqlText::PLAIN_NAME, SqlText::QUOTED, SqlText::SAVEPOINT_COMMAND, SqlText::SAVEPOINT_PREFIX,
    SqlText::SET, SqlText::SETTING_KEYWORD, SqlText::SET_CONFIG, SqlText::Setting,
    SqlText::USUAL_SETTINGS]
  pg_idempotency/turns: [Turns]
after_active_record:
  pg_idempotency/compat: [Compat::Adapter, Compat::Adapter::AUTOMATIC_NAME, Compat::Block,
    Compat::COOKIE_LISTS, Compat::Caught, Compat::Headers, Compat::Manager, Compat::Outermost,
    Compat::PARSED_REQUEST, Compat::PATH_PARAMETERS, Compat::Placeholder, Compat::Pool,
    Compat::RACK_3]
  pg_idempotency/compat/schema_dumper: [Compat, Compat::SchemaDumper,
    Compat::SchemaDumper::EXTENSION]
  pg_idempotency/context: [Context, Context::NEEDS_KEY]
  pg_idempotency/controller_exchange: [ControllerExchange, ControllerExchange::CLAIMED,
    ControllerExchange::LIVE, ControllerExchange::RUNNING]
  pg_idempotency/driver: [Driver, Driver::BINARY, Driver::FIND_PREPARED,
    Driver::PREPARED_TEXTS_MAX, Driver::STRINGS, Driver::Statement, Driver::Watched,
    Driver::Watched::PREPARING, Driver::Watched::WITH_NAME, Driver::Watched::WITH_TEXT]
  pg_idempotency/earlier_records: [EarlierRecords, EarlierRecords::NOT_OF_APPLICATION,
    EarlierRecords::OBJECTS_MAX]
  pg_idempotency/exchange: [Exchange, Exchange::NO_STATEMENT]
  pg_idempotency/hooks: [Hooks]
  pg_idempotency/keyed_transaction: [KeyedTransaction, KeyedTransaction::Attempt,
    KeyedTransaction::CHANGED, KeyedTransaction::Doubt, KeyedTransaction::IDLED,
    KeyedTransaction::Outcome, KeyedTransaction::SINGLE, KeyedTransaction::UNDONE]
  pg_idempotency/lease: [Lease]
  pg_idempotency/log: [Log, Log::ID_IN_PATH, Log::ROUTE_LENGTH_MAX, Log::WARNED, Log::WARNED_MAX]
  pg_idempotency/outside_writes: [OutsideWrites, OutsideWrites::READS, OutsideWrites::WARNING]
  pg_idempotency/rails: [Callbacks, Controller]
  pg_idempotency/request: [Request, Request::CONSUMED, Request::ORIGIN]
  pg_idempotency/response: [Response, Response::BODY_HEADERS, Response::Buffer,
    Response::Buffer::SECONDS_MAX, Response::Buffer::SIZE_MAX, Response::PROBLEMS,
    Response::PROBLEM_TYPE, Response::Problem]
  pg_idempotency/steps: [Steps, Steps::Refusal, Steps::Result]
  pg_idempotency/store: [Store, Store::Claim, Store::FIND_SCHEMA, Store::FIRST_USE,
    Store::MISSING, Store::REPLY, Store::Reply]
  pg_idempotency/transaction: [Transaction, Transaction::LATE_WRITE, Transaction::RESTORE_ROLE,
    Transaction::SECONDS, Transaction::SESSION, Transaction::Session, Transaction::UNFINISHED,
    Transaction::WRITERS]
