# The exceptions of the gem.
class PgIdempotency
  # Raised when the gem cannot protect a request, for example because the handler sends COMMIT
  # inside of the request's transaction. The message says what went wrong, and usually the fix.
  class Refused < RuntimeError; end

  # Raised when the body of a request with a key exceeds a size limit. The client gets a 413.
  class TooLarge < RuntimeError; end

  # Raised after a temporary error that the gem cannot retry. The client gets a 503.
  class Exhausted < RuntimeError; end

  # Raised inside of a handler to stop it. Halt is not a StandardError, because a handler with
  # "rescue => e; retry" would then loop forever.
  class Halt < Exception; end # rubocop:disable Lint/InheritException
end
