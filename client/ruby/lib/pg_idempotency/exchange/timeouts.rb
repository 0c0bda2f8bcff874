# Stops a controller that still runs in another thread after a timeout middleware has responded.
require 'pg_idempotency/base/compat'
require 'pg_idempotency/base/errors'

class PgIdempotency
  # A middleware below ours can run the controller in a thread, which has a connection of its own.
  # Threads that the controller starts itself are not affected. One object watches one attempt.
  class Timeouts
    # The key of this object in the Rack environment, and in the controller's thread.
    NAME = 'pg_idempotency.timeouts'.freeze
    ROLLBACK = /\A\s*ROLLBACK\b/i
    STOPPED = 'was still running in another thread after its request had failed, so its ' \
              'statement was refused. Put the middleware that starts this thread above ' \
              'PgIdempotency.'.freeze

    # The block runs the handler, and returns its Response.
    def self.watch(env, log, &handler) = new(env, log).watch(&handler)

    def initialize(env, log)
      @env = env
      @log = log
      @thread = Thread.current
      @has_timed_out = false
    end

    def watch
      @env[NAME] = self
      response = yield
    ensure
      @has_timed_out = response.nil? || (response.error? && !Compat.controller_responded?(@env))
    end

    def other_thread? = Thread.current != @thread

    # Call check before each statement of the controller. After a timeout, only ROLLBACK passes.
    def check(text)
      return if !@has_timed_out || ROLLBACK.match?(text.b)

      @log.error(STOPPED)
      raise Halt, "#{@log.route} #{STOPPED}", cause: nil
    end

    # Exceptions print `inspect`, so leave out the Rack environment.
    def inspect = "#<#{self.class}>"

    # Marks the thread of a controller for as long as its action runs.
    module Actions
      def self.start(_name, _id, event)
        env = event[:request]&.env or return
        Thread.current[NAME] = env[NAME] if env[NAME]&.other_thread? && !Compat.error_page?(env)
      end

      def self.finish(_name, _id, event)
        Thread.current[NAME] = nil if event[:request]&.get_header(NAME)
      end
    end

    module Statements
      def self.start(_name, _id, event) = Thread.current[NAME]&.check(event[:sql].to_s)
      def self.finish(*) = nil
    end

    ActiveSupport::Notifications.subscribe('process_action.action_controller', Actions)
    ActiveSupport::Notifications.subscribe('sql.active_record', Statements)
  end
end
