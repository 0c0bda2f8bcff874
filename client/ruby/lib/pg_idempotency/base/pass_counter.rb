# Counts how often a request has passed through the middleware or the callback of `idempotent`.
class PgIdempotency
  # The counter is an object and not an integer, so that copies of the Rack environment share it.
  class PassCounter
    def self.of(env) = env['pg_idempotency.passes'] ||= new

    attr_reader :count

    def initialize
      @count = 0
    end

    # Returns the new count.
    def add = @count += 1
  end
end
