# Builds the pattern for a run of characters, which can be as long as a whole body.
class PgIdempotency
  module Run
    # Run.of(/[0-9]/) matches what /[0-9]*+/ does. That pattern takes about 50 bytes for each
    # character in Ruby 3.3 and 3.4, whereas a lazy repetition takes none.
    def self.of(character) = /#{character}*?(?!#{character})/
  end
end
