# The private names of Active Record, Action Dispatch and Rack that the gem uses. Check this file
# and the folder compat for each new version of Rails.
require 'active_record/connection_adapters/abstract/transaction'
require 'active_support/core_ext/object/deep_dup'
require 'delegate'
require 'pg_idempotency/base/compat/attachments'
require 'pg_idempotency/base/sql_text'

class PgIdempotency
  module Compat
    RACK_3 = Rack.release.to_i >= 3
    Headers = RACK_3 ? Rack::Headers : Rack::Utils::HeaderHash
    COOKIE_LISTS = %i[@cookies @set_cookies @delete_cookies].freeze
    ORIGIN = %r{\Ahttps?://[^/]*}i
    PATH_PARAMETERS = 'action_dispatch.request.path_parameters'.freeze

    module_function

    def connection_of(pool)
      pool.respond_to?(:lease_connection) ? pool.lease_connection : pool.connection
    end

    # Returns the connection that this thread has taken from the pool, or nil.
    def active_connection_of(pool) = pool.active_connection? || nil

    # Returns the PG::Connection, and begins the lazy transactions that are open. Later transactions
    # stay lazy, as they are without us.
    def raw_connection_of(adapter)
      is_lazy = adapter.transaction_manager.lazy_transactions_enabled?
      adapter.raw_connection.tap { adapter.enable_lazy_transactions! if is_lazy }
    end

    # Returns the Guard of the keyed handler that runs on this connection, or nil.
    def guard_of(adapter) = (adapter.idempotency if adapter.is_a?(Adapter))

    # Whether a keyed handler runs on this connection, and has no transaction of its own open.
    def between_transactions?(adapter)
      guard = guard_of(adapter)
      !guard.nil? && !guard.in_transaction?
    end

    def discard(adapter)
      prevent_deallocate(adapter)
      adapter.throw_away!
    end

    # Closes the idle connections of the pool, unless a waiting thread is about to take them.
    def discard_idle(pool)
      pool.synchronize do
        next if pool.discarded? || pool.stat[:waiting].positive?

        pool.connections.reject(&:in_use?).each { |adapter| prevent_deallocate(adapter) }
        pool.flush(0)
      end
    end

    # Before Rails 7.1, an adapter sends DEALLOCATE before it disconnects, which waits for a running
    # statement or a silent server.
    def prevent_deallocate(adapter)
      raw = adapter.instance_variable_get(:@connection)
      raw.close if raw.is_a?(PG::Connection) && !raw.finished?
    end

    # The fields of a form that an earlier middleware has read.
    def parsed_form(env) = env['rack.request.form_hash']

    # The fields of a body that Rack or Rails has parsed, or nil.
    def parsed_fields(env) = parsed_form(env) || env['action_dispatch.request.request_parameters']

    def forget_flash(env) = env.delete('action_dispatch.request.flash_hash')

    # Returns a lambda that restores the cookie jar to its present state.
    def save_cookies(env)
      jar = env['action_dispatch.cookies']
      lists = jar ? COOKIE_LISTS.map { |name| jar.instance_variable_get(name) } : []
      copies = lists.map(&:dup)
      -> { lists.zip(copies) { |list, copy| list.replace(copy) } }
    end

    # The values of Set-Cookie that Rails will add for its cookie jar.
    def cookies_of_jar(env)
      jar = env['action_dispatch.cookies'] or return
      response = Rack::Response.new
      jar.instance_variable_get(:@set_cookies).each do |name, options|
        response.set_cookie(name, options)
      end
      jar.instance_variable_get(:@delete_cookies).each do |name, options|
        response.delete_cookie(name, options)
      end
      response.headers['Set-Cookie']
    end

    def session_cookie_name(env) = session_store(env)&.key
    def session_store(env) = env['rack.session']&.instance_variable_get(:@by)

    # Puts the session's cookie into the jar, as the session middleware will do again later. A
    # session that is being renewed is left alone, because it would get two ids.
    def write_session_cookie(env)
      options = env['rack.session.options']
      return if options[:renew] || options[:drop] || env['action_dispatch.cookies']&.committed?

      session_store(env).commit_session(ActionDispatch::Request.new(env), Rack::Response.new)
    end

    # The paths at which the application, and the engine that has the request, are mounted.
    def prefixes(env) = env.values_at('ORIGINAL_SCRIPT_NAME', 'SCRIPT_NAME').compact

    # The path as the client sent it, if the HTTP server provides REQUEST_URI.
    def sent_path(env)
      target = env['REQUEST_URI'] || "#{env['SCRIPT_NAME']}#{env['PATH_INFO']}"
      target.b.partition('?').first.sub(ORIGIN, '')
    end

    # The parameters in the path. The hash is empty until the request has reached a route.
    def path_parameters(env) = env[PATH_PARAMETERS] || {}

    # Returns the controller that has got the request, or nil.
    def controller(env) = env['action_controller.instance']

    # A controller with ActionController::Live can go on after its response.
    def controller_responded?(env) = controller(env)&.response&.committed? || false

    # The status with which Rails will respond to an exception, such as 429 for a rate limit.
    def status_of(error)
      return 500 unless defined?(ActionDispatch::ExceptionWrapper)

      status = ActionDispatch::ExceptionWrapper.new(nil, error).status_code
      status >= 400 ? status : 500
    end

    # Whether Rails calls a controller to show an exception.
    def error_page?(env) = env.key?('action_dispatch.exception')

    # Gives the controller a new, empty response, so that it can render again.
    def replace_response(controller, headers)
      response = controller.response.class.new(200, Headers[headers])
      response.request = controller.request
      controller.set_response!(response)
      controller.instance_variable_set(:@_response_body, nil)
    end

    def request_id(env) = env['action_dispatch.request_id']

    # Stands for our transaction on the stack of Active Record. The placeholder sends no statement,
    # and only collects the records and callbacks of the transactions that the handler commits.
    class Placeholder < ActiveRecord::ConnectionAdapters::Transaction
      def self.push(adapter)
        new(adapter, run_commit_callbacks: !adapter.current_transaction.joinable?).tap(&:push)
      end

      def push
        @stack = connection.transaction_manager.instance_variable_get(:@stack)
        @depth = @stack.size
        @stack.push(self)
      end

      # Removes the placeholder from the stack, with any transaction that the handler has left open.
      def pop = @stack.slice!(@depth..)

      def hooks? = records.to_a.any?(&:trigger_transactional_callbacks?) || callbacks.any?

      # announce_commit and announce_rollback run the callbacks, and yield each error.
      def announce_commit(&on_error)
        state.full_commit!
        catch_errors(on_error)
        commit_records
      end

      def announce_rollback(&on_error)
        state.full_rollback!
        catch_errors(on_error)
        rollback_records
      end

      # Active Record must not begin this transaction, share it, or restore it on a new connection.
      def materialized? = true
      def dirty? = true
      def incomplete! = nil

      # We never call these methods on the placeholder, so such a call can only come from a handler.
      def before_commit_records = nil
      def commit = connection.idempotency.doom(:ended)
      def rollback = connection.idempotency.doom(:ended)

      private

      # Transactions have callbacks of their own only from Rails 7.2 on.
      def callbacks = @callbacks ||= []

      # A record is in the list once for each save. Active Record finds such duplicates by their
      # identity, so each record gets only one wrapper.
      def catch_errors(on_error)
        wrappers = {}.compare_by_identity
        [records, callbacks].compact.each do |hooks|
          hooks.map! { |hook| wrappers[hook] ||= Caught.new(hook, on_error) }
        end
      end
    end

    # A record or a callback whose error does not stop the others.
    class Caught < SimpleDelegator
      def initialize(hook, on_error)
        super(hook)
        @on_error = on_error
      end

      def class = __getobj__.class

      # Active Record runs the callbacks of only one instance of a row. If a handler attaches a file
      # and replaces it, one instance of the attachment has to analyze it, and another to purge it.
      def hash = __getobj__.is_a?(Attachments::Attachment) ? __id__.hash : __getobj__.hash
      def eql?(other) = __getobj__.is_a?(Attachments::Attachment) ? equal?(other) : super

      %i[committed! rolledback! after_commit after_rollback].each do |name|
        define_method(name) do |**options|
          __getobj__.public_send(name, **options)
        rescue StandardError, ScriptError => e
          @on_error.call(e)
        end
      end
    end

    # Makes a block look like a record, so that a transaction calls it after the commit.
    class Block
      def self.add(adapter, block) = adapter.add_transaction_record(new(block))

      def initialize(block)
        @block = block
      end

      def trigger_transactional_callbacks? = true
      def before_committed! = nil
      def rolledback!(**) = nil

      def committed!(should_run_callbacks: true)
        @block.call if should_run_callbacks
      end
    end

    # Extends the outermost transaction of a handler, which is a savepoint.
    module Outermost
      # The isolation level that the handler has asked for. Rails 8.1 compares it with the level of
      # a nested block that joins this transaction.
      attr_accessor :isolation

      # Runs the before_commit callbacks, which a savepoint would pass on to its parent. The writes
      # of "touch: true" are among them.
      def before_commit_records
        @run_commit_callbacks = true
        super
      ensure
        @run_commit_callbacks = false
      end

      def commit
        connection.idempotency.commit(savepoint_name) { super }
      rescue PG::Error => e
        raise connection.send(:translate_exception_class, e, 'COMMIT', [])
      end

      def commit_records
        super
        Attachments.upload(records.to_a)
      end

      def rollback = connection.idempotency.rollback { super }
    end

    # Extends the transaction manager of a connection.
    module Manager
      def begin_transaction(isolation: nil, **options)
        return super unless Compat.between_transactions?(@connection)

        transaction = @connection.idempotency.begin_transaction(isolation) do
          super(**options).extend(Outermost)
        end
        transaction.isolation = isolation
        transaction
      rescue PG::Error => e
        raise @connection.send(:translate_exception_class, e, 'BEGIN', [])
      end
    end

    # Extends a connection of Active Record.
    module Adapter
      AUTOMATIC_NAME = /\Aactive_record_\d+\z/

      def self.of(connection)
        connection.transaction_manager.extend(Manager)
        connection.extend(self)
      end

      # The Guard, while a handler runs.
      attr_accessor :idempotency

      # The outermost transaction of a handler must not join ours.
      def transaction(requires_new: nil, **options, &block)
        requires_new = true if Compat.between_transactions?(self)
        super(requires_new: requires_new, **options, &block)
      end

      # Active Record numbers its savepoints, so the SQL of a handler could hit their names.
      { create_savepoint: :create_savepoint, release_savepoint: :unwatched,
        exec_rollback_to_savepoint: :unwatched }.each do |command, of_guard|
        define_method(command) do |name = current_savepoint_name|
          return super(name) unless idempotency && AUTOMATIC_NAME.match?(name)

          idempotency.public_send(of_guard) { super("#{SqlText::SAVEPOINT_PREFIX}#{name}") }
        end
      end

      # After one of these calls, the handler would go on in a new session, outside of the key's
      # transaction. Active Record calls throw_away! if it cannot roll back, and version 6.1 also
      # after each deadlock.
      %i[throw_away! disconnect! reconnect! reset!].each do |command|
        define_method(command) do |**options|
          idempotency&.connection_ends
          super(**options)
        end
      end
    end

    # Marks a connection that its pool has to discard when it gets the connection back.
    module Retired; end

    # Extends a pool. If a handler gave its connection back, another request would get it with our
    # transaction still open.
    module Pool
      attr_accessor :idempotency_store

      def release_connection(*owner)
        super unless owner.empty? && Compat.guard_of(active_connection?)
      end

      def checkin(connection)
        return if Compat.guard_of(connection)&.handler_thread?
        # A transactional test checks its connection in, and goes on using it.
        return super if !connection.is_a?(Retired) || connection.transaction_open?

        Compat.discard(connection)
      end

      # Rails 8.1 refuses to set a default isolation level while a transaction is open. The handler
      # has not opened our transaction, so we hide it from that check.
      def with_pool_transaction_isolation_level(level, is_open, &block)
        super(level, is_open && !Compat.between_transactions?(active_connection?), &block)
      end
    end

    # Extends model classes, where Rails 8.1 has the same check for an open transaction as in a
    # pool.
    module Model
      def with_pool_transaction_isolation_level(level)
        pool = connection_pool
        return super unless Compat.between_transactions?(pool.active_connection?)

        previous = pool.pool_transaction_isolation_level
        begin
          pool.pool_transaction_isolation_level = level
          yield
        ensure
          pool.pool_transaction_isolation_level = previous
        end
      end
    end

    ActiveSupport.on_load(:active_record) do
      extend Model if respond_to?(:with_pool_transaction_isolation_level)
    end
  end
end
