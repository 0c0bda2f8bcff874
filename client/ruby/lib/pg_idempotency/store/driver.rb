# Wraps a PG::Connection: sends the gem's statements, and passes a handler's through its Guard.
require 'timeout'
require 'pg_idempotency/base/sql_text'
require 'pg_idempotency/store/bundle'
require 'pg_idempotency/store/pipeline'
require 'pg_idempotency/store/prepared_statements'

class PgIdempotency
  class Driver
    Statement = Struct.new(:text, :parameters)

    STRINGS = PG::TypeMapAllStrings.new
    BINARY = 1
    PREPARED_TEXTS_MAX = 2000
    FIND_PREPARED = 'SELECT statement FROM pg_catalog.pg_prepared_statements WHERE name = $1'.freeze
    # Lists the transaction and the savepoints that have written. Each gets an id when it writes,
    # and holds a lock on that id until it ends. With Citus it gets no id, so we list its table
    # locks.
    WRITERS = <<~SQL.freeze
      SELECT coalesce(transactionid::text, 'table ' || relation) FROM pg_catalog.pg_locks
      WHERE pid = pg_catalog.pg_backend_pid()
      AND (locktype = 'transactionid' OR mode = 'RowExclusiveLock'
        AND pg_catalog.to_regclass('pg_catalog.pg_dist_object') IS NOT NULL)
    SQL

    # Extends a PG::Connection, so that we see all statements, also those sent on raw_connection.
    module Watched
      WITH_TEXT = %i[exec query async_exec async_query sync_exec send_query
                     exec_params async_exec_params sync_exec_params send_query_params].freeze
      PREPARING = %i[prepare async_prepare sync_prepare send_prepare].freeze
      WITH_NAME = %i[exec_prepared async_exec_prepared sync_exec_prepared
                     send_query_prepared].freeze

      # The wrapper gets the arguments, a lambda that makes the call, and a Bundle or nil. Unless
      # always is true, it runs only in a transaction of ours.
      def self.wrap(names, always: false, &wrapper)
        names.select { |name| PG::Connection.method_defined?(name) }.each do |name|
          define_method(name) do |*arguments, &block|
            return super(*arguments, &block) unless always || idempotency || idempotency_prefix

            bundle = Bundle.new(self, name, arguments) if idempotency && !block
            instance_exec(arguments, ->(sent = arguments) { super(*sent, &block) }, bundle,
                          &wrapper)
          end
        end
      end

      # The Guard, while a handler runs.
      attr_accessor :idempotency

      # Commands of ours that go in front of the next statement that names one of our savepoints.
      attr_accessor :idempotency_prefix

      # The texts of prepared statements, by their names.
      def idempotency_texts = @idempotency_texts ||= {}

      def idempotency_prepared = @idempotency_prepared ||= PreparedStatements.new

      wrap(WITH_TEXT) do |(text, *others), original, bundle|
        if idempotency_prefix&.any? && text.to_s.include?(SqlText::SAVEPOINT_PREFIX)
          original.call([[*idempotency_prefix.slice!(0..), text].join('; '), *others])
        elsif idempotency && text.respond_to?(:to_str)
          idempotency.statement(text.to_str, bundle) { |adapted| original.call([adapted, *others]) }
        else
          original.call
        end
      end

      wrap(PREPARING, always: true) do |(name, text), original|
        idempotency_texts.delete(name)
        idempotency ? idempotency.statement(text.to_s) { original.call } : original.call
      end

      wrap(WITH_NAME) do |(name), original, bundle|
        idempotency ? idempotency.prepared_statement(name, bundle) { original.call } : original.call
      end

      wrap(%i[get_last_result]) do |_arguments, original|
        idempotency ? idempotency.result(&original) : original.call
      end
    end

    def self.text(bytes) = bytes&.dup&.force_encoding(Encoding::UTF_8)

    # The PG::Connection.
    attr_reader :raw

    # Without a Deadline, statements can take any time.
    def initialize(raw, deadline = nil)
      @raw = raw.is_a?(Watched) ? raw : raw.extend(Watched)
      @deadline = deadline
    end

    # The block sends statements of our own. They get no deadline if they first have to wait for a
    # running statement of the handler.
    def with_deadline(key_wait: 0, commits: false, &statements)
      return yield if @deadline.nil? || busy?

      @deadline.enforce(@raw, key_wait: key_wait, commits: commits, &statements)
    end

    # The PreparedStatements of this connection.
    def prepared = @raw.idempotency_prepared

    def guard = @raw.idempotency

    def guard=(guard)
      @raw.idempotency = guard
    end

    def idle? = @raw.transaction_status == PG::PQTRANS_IDLE
    def healthy? = @raw.transaction_status == PG::PQTRANS_INTRANS
    def failed? = @raw.transaction_status == PG::PQTRANS_INERROR
    def busy? = @raw.transaction_status == PG::PQTRANS_ACTIVE
    def pipeline? = pipelines? && @raw.pipeline_status != PG::PQ_PIPELINE_OFF
    def lost? = @raw.finished? || @raw.status != PG::CONNECTION_OK

    def server_version = @raw.server_version

    # The quoted name of the session's role, or of the connection's user if we cannot ask.
    def role
      value('SELECT pg_catalog.quote_ident(current_user)')
    rescue PG::Error
      quote_name(@raw.user)
    end

    # Identifies the database: two connections with the same value reach the same one.
    def database = [@raw.host, @raw.port, @raw.db]

    def same_connection?(other) = @raw.equal?(other.raw)

    # The ids of the transaction and of its open savepoints, if they have written.
    def writers = column(WRITERS)

    # Asks the server to end the statement that is running, if any. The block reads the remaining
    # results. This method needs a Deadline.
    def cancel
      @deadline.enforce(@raw) do
        send_cancel if busy?
        yield
      end
    end

    # Waits for a statement whose result nobody has read.
    def discard_results = busy? && @raw.discard_results

    def quote_name(name) = @raw.quote_ident(name)

    # Sends statements without parameters as one text.
    def run(*texts) = with_deadline(commits: texts.last == 'COMMIT') { run_for_handler(*texts) }

    # Like run, but without a deadline, because the statements do the handler's work, such as its
    # deferred triggers or its COMMIT.
    def run_for_handler(*texts) = @raw.exec(texts.join('; '))

    # In the block, Active Record creates or releases a savepoint. The commands go in front of that
    # statement, in the same text. If Active Record sends nothing, the commands run after the block.
    def prefixing(commands)
      @raw.idempotency_prefix = unsent = commands.dup
      yield.tap { run_for_handler(*unsent.slice!(0..)) if unsent.any? }
    ensure
      @raw.idempotency_prefix = nil
    end

    # Like run_for_handler, but returns all results. If a statement fails, its error is the last.
    def results(*texts)
      @raw.send_query(texts.join('; '))
      results = []
      while (result = @raw.get_result)
        results << result
      end
      results
    rescue PG::Error
      results&.each(&:check) # the server may have said why it ends the session
      raise
    end

    # Returns the first column, which has to be text.
    def column(text, *values)
      result = with_deadline { query(Statement.new(text, values)) }
      result.column_values(0).map { |bytes| Driver.text(bytes) }
    end

    def value(text, *values) = column(text, *values).first

    def prepared_text(name)
      texts = @raw.idempotency_texts
      texts.clear if texts.size > PREPARED_TEXTS_MAX
      texts[name] ||= (value(FIND_PREPARED, name) if healthy? || idle?)
    end

    # Sends texts and Statements in one round trip, and yields each result. Raises the first error.
    # key_wait is the seconds for which the statements may wait for a key. With prepared, those that
    # PostgreSQL keeps go by their names.
    def batch(*statements, key_wait: 0, prepared: nil, &each_result)
      commits = statements.last == 'COMMIT'
      statements = statements.map { |one| one.is_a?(String) ? Statement.new(one, []) : one }
      with_deadline(key_wait: key_wait, commits: commits) do
        run_batch(statements, prepared, &each_result)
      end
    end

    private

    def run_batch(statements, prepared)
      return statements.each { |statement| yield query(statement) } unless pipelines?

      pipeline = Pipeline.new(@raw)
      pipeline.run { statements.each { |one| send_statement(one, prepared&.name_of(one.text)) } }
      pipeline.check { |result| yield result.map_types!(STRINGS) }
    end

    def send_statement(statement, name)
      return @raw.send_query_prepared(name, statement.parameters, BINARY, STRINGS) if name

      @raw.send_query_params(statement.text, statement.parameters, BINARY, STRINGS)
    end

    # A cancel request has a connection of its own, which the Deadline cannot shut down.
    def send_cancel
      seconds = @deadline.seconds
      Timeout.timeout((seconds if seconds.finite?)) { @raw.cancel }
    rescue Timeout::Error
      nil # the statement's connection misses its deadline too
    end

    def pipelines? = Pipeline.possible?(@raw)

    def query(statement)
      @raw.exec_params(statement.text, statement.parameters, BINARY, STRINGS).map_types!(STRINGS)
    end
  end
end
