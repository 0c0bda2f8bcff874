# Extends the connection of a request, its pool and its driver. The gem needs methods that Active
# Record does not document, so check these modules for each new version of Rails.
require 'active_support/core_ext/object/try'
require 'pg_idempotency/sql_text'

class PgIdempotency
  # Extends a PG::Connection. All statements pass it, also those on raw_connection.
  module DriverExtension
    # The methods that send a statement, and the position of its text among their arguments.
    # A prepared statement has only a name there.
    TEXT_POSITIONS = {
      0 => %i[exec query async_exec async_query sync_exec send_query
              exec_params async_exec_params sync_exec_params send_query_params],
      1 => %i[prepare async_prepare sync_prepare send_prepare],
      nil => %i[exec_prepared async_exec_prepared sync_exec_prepared send_query_prepared]
    }.freeze

    # The Guard, while a handler runs.
    attr_accessor :idempotency

    TEXT_POSITIONS.each do |position, names|
      names.select { |name| PG::Connection.method_defined?(name) }.each do |name|
        define_method(name) do |*arguments, &block|
          return super(*arguments, &block) unless idempotency

          text = position ? arguments[position].to_s : ''
          idempotency.statement(text) { super(*arguments, &block) }
        end
      end
    end
  end

  # Extends the adapter of Active Record.
  module AdapterExtension
    AUTOMATIC_NAME = /\Aactive_record_\d+\z/

    # The Guard, while a keyed request has the connection.
    attr_accessor :idempotency

    # The outermost transaction of a handler must not join ours.
    def transaction(requires_new: nil, **options, &block)
      requires_new = true if idempotency&.between_transactions?
      super(requires_new: requires_new, **options, &block)
    end

    def commit_db_transaction
      idempotency&.check_commit
      super
    end

    # Active Record numbers its savepoints, so the SQL of a handler could hit their names.
    %i[create_savepoint release_savepoint exec_rollback_to_savepoint].each do |command|
      define_method(command) do |name = current_savepoint_name|
        return super(name) unless idempotency && AUTOMATIC_NAME.match?(name)

        idempotency.savepoint_command { super("#{SqlText::SAVEPOINT_PREFIX}#{name}") }
      end
    end

    # After these, the handler would go on in a new session, outside of its key. Active Record
    # calls throw_away! if it cannot roll back, and version 6.1 also after each deadlock.
    %i[throw_away! disconnect! reconnect! reset!].each do |command|
      define_method(command) do |**options|
        idempotency&.connection_ends
        super(**options)
      end
    end
  end

  # Extends the pool. If a handler gave its connection back, another request would get it with our
  # transaction still open.
  module PoolExtension
    def release_connection(*owner)
      super unless owner.empty? && active_connection?.try(:idempotency)
    end

    def checkin(connection)
      super unless connection.try(:idempotency)&.handler_thread?
    end
  end
end
