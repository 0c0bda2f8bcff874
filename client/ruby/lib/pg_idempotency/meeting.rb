# Remembers which part of the gem has last seen a request.
class PgIdempotency
  # It is an object of its own in the Rack environment, so that a copy of the environment shares it.
  class Meeting
    def self.of(env) = env['pg_idempotency.meeting'] ||= new

    # The Exchange of the middleware or of a controller, or nil if the request has met neither.
    attr_accessor :exchange
  end
end
