# Decides whether a database error leads to another attempt or to a 503.
# Only the gem's own statements get another attempt, and never a handler.
require 'pg_idempotency/base/errors'
require 'pg_idempotency/base/failure'

class PgIdempotency
  # Counts the attempts of one transaction.
  class Retry
    ATTEMPTS = 4
    PAUSE_SECONDS = 0.02
    CONFLICTS = %w[40001 40P01 55P03].freeze
    UNAVAILABLE = %w[08 25006 25P03 25P04 53 57 IK001].freeze

    # Whether the client gets a 503.
    def self.unavailable?(error)
      return true if error.is_a?(Exhausted) || error.is_a?(ActiveRecord::ConnectionTimeoutError)

      failure = Failure.of(error) or return false
      failure.lost? || failure.sqlstate.to_s.start_with?(*UNAVAILABLE)
    end

    def initialize
      @attempt = 1
      @has_new_principal = false
    end

    # Whether another attempt may succeed.
    def temporary?(error)
      failure = Failure.of(error) or return false
      failure.lost? || failure.stale_plan? || CONFLICTS.include?(failure.sqlstate)
    end

    # Waits for the next attempt. Raises Exhausted if there is none.
    def pause
      raise Exhausted, "All #{ATTEMPTS} attempts have failed." if @attempt >= ATTEMPTS

      sleep(rand * PAUSE_SECONDS * @attempt)
      @attempt += 1
    end

    # Repeats the block after a temporary error, so the block has to be safe to run twice.
    def run
      yield
    rescue StandardError => e
      raise unless temporary?(e)

      pause
      retry
    end

    def after_new_principal
      pause if @has_new_principal
      @has_new_principal = true
    end
  end
end
