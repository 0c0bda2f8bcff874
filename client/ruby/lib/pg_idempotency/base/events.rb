# The events that the option on_event gets for a request with a key, for metrics and alerts.
class PgIdempotency
  # kind is :started, :replayed, :refused, :stored, :not_stored, :retried, :in_doubt or :failed. For
  # :refused, detail is the code in the problem response, such as "request_in_progress". For
  # :failed, detail is "outcome_unknown" if the handler has just failed after it may have written,
  # "lost_key" if its key was settled or lost while it ran, and otherwise a reason for people to
  # read.
  Event = Struct.new(:kind, :action, :status, :error, :detail, keyword_init: true)

  # Passes the events of one request or step to on_event, whose exceptions are only logged.
  class Events
    attr_reader :action

    def initialize(action, observer, log)
      @action = action
      @observer = observer
      @log = log
    end

    def of_step(name) = Events.new("#{action} #{name}", @observer, @log)

    def report(kind, status: nil, error: nil, detail: nil)
      return unless @observer

      detail ||= "#{error.class}: #{error.message.lines.first&.chomp}" if kind == :failed && error
      @observer.call(
        Event.new(kind: kind, action: action, status: status, error: error, detail: detail)
      )
    rescue StandardError => e
      @log.error("on_event failed. #{e.class}: #{e.message}")
    end

    # Reports a Store::Reply that the client gets in place of the handler's response.
    def report_reply(reply)
      return report(:replayed, status: reply.status) if reply.replay?

      kind = reply.status.to_i >= 500 ? :failed : :refused
      report(kind, status: reply.status, detail: reply.problem_code)
    end
  end
end
