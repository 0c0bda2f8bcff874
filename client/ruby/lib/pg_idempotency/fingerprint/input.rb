# Reads the bytes of a request's body, and enforces the limits on its size.
require 'pg_idempotency/base/errors'

class PgIdempotency
  # Only a short body is ever in memory. Each method reads from the start.
  class Input
    include Enumerable

    CHUNK_SIZE = 64 * 1024
    MEMORY_MAX = 64 * 1024 * 1024
    LENGTH_MAX = 2 * 1024 * 1024 * 1024

    # rewound returns a stream that is at the start of the body.
    def initialize(rewound)
      @rewound = rewound
    end

    def stream = @rewound.call

    # Yields the bytes in chunks.
    def each
      source = stream
      while (chunk = source.read(CHUNK_SIZE))
        yield chunk.b
      end
    end

    # Raises TooLarge as soon as the body exceeds LENGTH_MAX.
    def length
      @length ||= inject(0) do |total, chunk|
        (total + chunk.bytesize).tap { |sum| raise TooLarge if sum > LENGTH_MAX }
      end
    end

    def long? = length > MEMORY_MAX
    def bytes = @bytes ||= stream.read.to_s.b

    # Whether the pattern matches anywhere. No match may be longer than match_size bytes.
    # With first, the body counts as if it began with those bytes.
    def match?(pattern, match_size, first: '')
      tail = first.b
      any? do |chunk|
        window = tail + chunk
        tail = window.byteslice(-match_size..) || window
        pattern.match?(window)
      end
    end

    # The chunks, with the replacement in place of each occurrence of the Delimiter.
    def replacing(delimiter, replacement)
      Enumerator.new do |chunks|
        rest = ''.b
        each do |chunk|
          *complete, last = delimiter.split(rest + chunk)
          complete.each { |piece| chunks << piece << replacement }
          undecided = [last.bytesize, delimiter.bytesize - 1].min
          chunks << last.byteslice(0, last.bytesize - undecided)
          rest = last.byteslice((last.bytesize - undecided)..)
        end
        chunks << rest
      end
    end
  end
end
