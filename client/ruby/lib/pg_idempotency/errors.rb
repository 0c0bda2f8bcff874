# The exceptions of the gem.
class PgIdempotency
  # The gem cannot commit exactly what the handler did. The message has the route and the remedy.
  class Refused < RuntimeError; end

  # The body of a keyed request exceeds a limit.
  class TooLarge < RuntimeError; end

  # No attempt is left.
  class Exhausted < RuntimeError; end

  # Stops the handler. Halt is not a StandardError, or "rescue => e; retry" would never end.
  class Halt < Exception; end # rubocop:disable Lint/InheritException
end
