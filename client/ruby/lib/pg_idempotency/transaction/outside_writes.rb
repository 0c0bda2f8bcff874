# Warns if a handler writes in another thread or to another database.
require 'pg_idempotency/base/current'

class PgIdempotency
  # The threads that a handler starts inherit this ThreadGroup, so we can recognize their
  # statements.
  class OutsideWrites < Current::Group
    READS = /\A\s*(SELECT|BEGIN|COMMIT|ROLLBACK|SAVEPOINT|RELEASE|SHOW|SET)\b/i
    WARNING = 'wrote to another database or in another thread, which is outside the transaction ' \
              'of the request. Write there in after_commit, name the database in ' \
              'connection_class, or give the route the rule atomic: false.'.freeze

    # find_log returns the Log for as long as the handler has a transaction.
    def self.watch(find_log)
      previous = Thread.current.group
      new(find_log).add(Thread.current)
      yield
    ensure
      previous.add(Thread.current)
    end

    def initialize(find_log)
      super()
      @find_log = find_log
    end

    def see(text, connection)
      return unless Current.request # a cache works for no request

      is_inside = connection.respond_to?(:idempotency) && connection.idempotency
      @find_log.call&.warn(WARNING) unless is_inside || READS.match?(text.b)
    end

    ActiveSupport::Notifications.subscribe('sql.active_record') do |*, event|
      OutsideWrites.nearest&.see(event[:sql].to_s, event[:connection])
    end
  end
end
