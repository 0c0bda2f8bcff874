# Builds the calls of the SQL functions, such as idempotency_open, and reads their replies.
require 'json'
require 'pg_idempotency/base/failure'
require 'pg_idempotency/http/header_text'
require 'pg_idempotency/http/response'
require 'pg_idempotency/store/check_statements'
require 'pg_idempotency/store/driver'
require 'pg_idempotency/store/turns'

class PgIdempotency
  # A Store stands for the installed functions and tables in the database of one connection pool.
  class Store
    NEEDED_VERSION = '2.1'.freeze
    NEEDS_UPDATE = "This gem needs pg_idempotency #{NEEDED_VERSION} or later, but %<found>s. To " \
                   'install or update it, run "rails generate pg_idempotency:install" and ' \
                   '"rails db:migrate", or "pg_idempotency setup DATABASE", or call ' \
                   'PgIdempotency.install(connection) in a migration.'.freeze
    MISSING = 'its functions are missing in this database, or are those of version 1.0'.freeze
    NOT_GRANTED = 'The role %<role>s may not use pg_idempotency (%<message>s). Run as an ' \
                  "administrator: SELECT %<schema>s.idempotency_grant('%<argument>s');".freeze
    # A schema that the role may not use comes last. Its first use then fails with 42501, so a
    # missing grant does not look like a missing installation. An installation that is too old can
    # lack idempotency_open, and still tell us its version.
    FIND_SCHEMA = <<~SQL.freeze
      SELECT pronamespace::regnamespace::text
      FROM pg_catalog.pg_proc
      WHERE proname IN ('idempotency_open', 'idempotency_version')
      ORDER BY proname = 'idempotency_open' DESC,
        pg_catalog.has_schema_privilege(pronamespace, 'USAGE') DESC,
        pg_catalog.pg_function_is_visible(oid) DESC,
        pronamespace::regnamespace::text = 'idempotency' DESC
      LIMIT 1
    SQL
    IS_EXTENSION = <<~SQL.freeze
      SELECT (probin IS NOT NULL)::text
      FROM pg_catalog.pg_proc
      WHERE proname = 'idempotency_open' AND pronamespace = $1::text::regnamespace
    SQL
    REPLY = 'SELECT next, status::text, headers::text, body, claim::text'.freeze
    FIRST_USE = Mutex.new

    Claim = Struct.new(:json, :principal_id, :key, :attempt, :takeover_seconds, :has_steps,
                       keyword_init: true) do
      def self.parse(json)
        members = JSON.parse(json)
        new(json: json, principal_id: members['principal_id'], key: members['key'],
            attempt: members['attempt'], takeover_seconds: members['takeover_seconds'],
            has_steps: members['has_steps'])
      end

      # The first arguments of idempotency_mark.
      def ids = [principal_id, key, attempt]
    end

    # The row that idempotency_open and idempotency_close return.
    Reply = Struct.new(:next, :status, :headers, :body, :claim, keyword_init: true) do
      def self.of(row)
        new(next: Driver.text(row['next']),
            status: row['status']&.to_i,
            headers: HeaderText.decode(JSON.parse(Driver.text(row['headers']) || '{}')),
            body: row['body'],
            claim: row['claim'] && Claim.parse(Driver.text(row['claim'])))
      end

      def replay? = self.next == 'skip' || headers.key?('Idempotent-Replay')

      # The code of the server's problem, or nil if the reply has no response of that kind.
      def problem_code = problem['code']

      def other_secret? = problem['reason'] == Response::OTHER_SECRET

      # The fingerprint of the key's row, if open has refused the key because it has another secret.
      def stored_fingerprint
        JSON.parse(claim.json)['fingerprint'] if self.next == 'send' && claim
      end

      private

      def problem
        is_problem = status && body && !replay? && %w[send wait watch].include?(self.next)
        is_problem ? JSON.parse(body) : {}
      end
    end

    # Looks for the functions once per pool. Raises an error that says what to do if they are
    # missing or too old. The next call then looks again, so an update needs no restart.
    def self.of(lease, log)
      pool = lease.pool
      return pool.idempotency_store if pool.idempotency_store

      driver = lease.driver(log)
      schema = driver.value(FIND_SCHEMA) or raise format(NEEDS_UPDATE, found: MISSING)
      store = new(driver, schema)
      FIRST_USE.synchronize { pool.idempotency_store ||= store }
    rescue PG::Error => e
      log_missing_grant(e, lease, log, schema)
      lease.discard_if_lost
      raise
    ensure
      lease.release
    end

    # Logs the remedy if the error is a missing privilege. Pass only errors of our own statements,
    # after their transaction has ended.
    def self.log_missing_grant(error, lease, log, schema = lease.pool.idempotency_store&.schema)
      failure = Failure.of(error)
      return unless schema && failure&.denied?

      role = lease.role
      log.error(format(NOT_GRANTED, role: role, message: failure.message, schema: schema,
                                    argument: role.gsub("'", "''")))
    end

    # The turns of the requests that this process runs in this database.
    attr_reader :turns

    # The URL for the member type of a problem. {code} in it stands for the problem's code.
    attr_reader :error_url

    # The quoted schema of our functions.
    attr_reader :schema

    def initialize(driver, schema)
      @schema = schema
      check_version(driver)
      @is_extension = driver.value(IS_EXTENSION, schema) == 'true'
      @open_text = open_text_with([]).freeze
      @close_text = "#{REPLY} FROM #{schema}.idempotency_close($1, #{jsonb('$2')}, $3)".freeze
      @mark_with_parameters = "SELECT #{schema}.idempotency_mark($1, $2, $3, false)".freeze
      @turns = Turns.new(driver.value(<<~SQL).to_f)
        SELECT extract(epoch FROM coalesce(
          nullif(pg_catalog.current_setting('lock_timeout')::interval, '0'),
          #{@schema}.idempotency_setting('wait_timeout')::interval))::text
      SQL
      @error_url = driver.value("SELECT #{@schema}.idempotency_setting('error_url')")
      fetch_checks(driver)
    end

    # Returns the CheckStatements. Call checks under the role of the service, because only that role
    # can fetch them.
    def checks(driver)
      fetch_checks(driver) if @may_be_outdated
      @checks
    end

    # Takes the SQLSTATEs of a request's failed statements, to learn when to fetch the checks again.
    def note_errors(sqlstates)
      @may_be_outdated = true if (sqlstates & CheckStatements::OUTDATED).any?
    end

    # The seconds for which a statement may wait in PostgreSQL for a key that is in use.
    def key_wait = turns.longest_wait

    # An expression for whether the database may have a deferrable constraint other than ours.
    def deferrable_text = "#{@schema}.idempotency_has_deferrable()"

    # The call of idempotency_open. columns are further expressions to select beside those of the
    # Reply.
    def open(request, previous, *columns)
      Driver::Statement.new(columns.empty? ? @open_text : open_text_with(columns),
                            [JSON.generate(request), previous&.json])
    end

    def close(claim, response, body)
      Driver::Statement.new(@close_text,
                            [claim.json, JSON.generate(response), { value: body, format: 1 }])
    end

    # The texts that each request with own commits sends.
    def frequent_texts = [@open_text, @close_text, @mark_with_parameters]

    # The call of idempotency_mark for a Bundle, or nil if it is not among the PreparedStatements.
    def prepared_mark(claim, prepared)
      name = prepared.name_of(@mark_with_parameters)
      Bundle::Prepared.new(name, claim.ids) if name
    end

    # The call of idempotency_mark. It has no parameters, so that it can travel in one text with the
    # COMMIT of a handler.
    def mark_text(claim, always: false, lock_timeout: nil)
      if lock_timeout
        setting = " FROM pg_catalog.set_config('lock_timeout', '#{lock_timeout}', true)"
      end
      "SELECT #{@schema}.idempotency_mark('#{claim.ids.join("', '")}', #{always})#{setting}"
    end

    private

    def open_text_with(columns)
      "#{[REPLY, *columns].join(', ')} FROM #{@schema}.idempotency_open(#{jsonb('$1')}, $2)"
    end

    # In the SQL-only installation, idempotency_jsonb is just a cast that takes longer to plan.
    def jsonb(parameter) = @is_extension ? "#{@schema}.idempotency_jsonb(#{parameter})" : parameter

    def check_version(driver)
      version = driver.value("SELECT #{@schema}.idempotency_version()")
      return if Gem::Version.new(version) >= Gem::Version.new(NEEDED_VERSION)

      raise format(NEEDS_UPDATE, found: "this database has version #{version}")
    end

    def fetch_checks(driver)
      @checks = CheckStatements.fetch(driver, @schema)
      @may_be_outdated = false
    end
  end
end
