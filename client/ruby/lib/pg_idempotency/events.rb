# The events of a keyed request, for metrics.
class PgIdempotency
  # kind is :started, :replayed, :refused, :stored, :not_stored, :retried, :in_doubt or :failed.
  Event = Struct.new(:kind, :action, :status, :error, keyword_init: true)

  # Reports the events of one request or step. An error of the observer changes nothing.
  class Events
    attr_reader :action

    def initialize(action, observer, log)
      @action = action
      @observer = observer
      @log = log
    end

    def of_step(name) = Events.new("#{action} #{name}", @observer, @log)

    def report(kind, status: nil, error: nil)
      @observer&.call(Event.new(kind: kind, action: action, status: status, error: error))
    rescue StandardError => e
      @log.error("on_event failed. #{e.class}: #{e.message}")
    end
  end
end
