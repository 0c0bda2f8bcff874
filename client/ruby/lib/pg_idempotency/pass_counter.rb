# Counts how often a request has met the middleware or the line idempotent.
class PgIdempotency
  # The counter is an object in the Rack environment, so that a copy of the environment shares it.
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
