# Limits how long the gem waits for the reply to one of its own statements.
require 'socket'
require 'pg_idempotency/store/watchdog'

class PgIdempotency
  # The gem pg has no timeout for a query. So after the deadline we shut the socket down, and the
  # statement fails as it would on any lost connection, whether it was sending or receiving.
  class Deadline
    NO_REPLY = 'PostgreSQL did not reply within %g seconds, so the gem has closed the ' \
               'connection. If PostgreSQL was only slow, raise the option database_timeout.'.freeze
    LOST = 'The connection to PostgreSQL was lost during a statement of the gem.'.freeze
    DEFAULT_SECONDS = 60.0
    WATCHDOG = Watchdog.new

    attr_reader :seconds

    # How many statements have missed this deadline.
    attr_reader :misses

    # seconds is nil unless the application has chosen it. The block runs after each miss.
    def initialize(seconds, log, &on_miss)
      @seconds = seconds || DEFAULT_SECONDS
      @limits_commits = !seconds.nil? && seconds.finite?
      @misses = 0
      @log = log
      @on_miss = on_miss
    end

    # A commit can wait for a synchronous standby, and its backend stays if we give up. So only TCP
    # or the application's own timeout ends that wait.
    def limits_commits? = @limits_commits

    # The block sends statements on raw, a PG::Connection. They get key_wait further seconds.
    def enforce(raw, key_wait: 0, commits: false, &statements)
      limit = @seconds + key_wait
      return yield if lost?(raw) || limit.infinite?

      is_missed = false
      begin
        return yield if commits && !limits_commits?

        WATCHDOG.watch(limit, -> { is_missed = shut_down(raw) }, &statements)
      ensure
        if is_missed then after_miss(raw, limit)
        elsif lost?(raw) then @log.error(LOST)
        end
      end
    end

    private

    def lost?(raw) = raw.finished? || raw.status != PG::CONNECTION_OK

    # Returns whether the connection was still open. Only libpq may close the file descriptor.
    def shut_down(raw)
      return false if lost?(raw) # its descriptor may belong to another connection by now

      socket = BasicSocket.for_fd(raw.socket_io.fileno) # socket_io is a plain IO before pg 1.3
      socket.autoclose = false
      socket.shutdown
      true
    rescue PG::Error, IOError, SystemCallError
      false
    end

    def after_miss(raw, limit)
      @misses += 1
      @log.error(format(NO_REPLY, limit))
      notice_shutdown(raw)
      @on_miss.call
    end

    # If the reply came at the last moment, libpq still takes the connection for healthy.
    def notice_shutdown(raw)
      raw.consume_input
    rescue PG::Error
      nil
    end
  end
end
