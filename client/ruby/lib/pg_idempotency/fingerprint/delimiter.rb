# Splits bytes at the boundary of an upload, in a time that does not depend on that boundary.
class PgIdempotency
  class Delimiter
    # String#split starts over after each mismatch, and a client chooses its boundary. So a longer
    # delimiter takes the search of Knuth, Morris and Pratt.
    NATIVE_SIZE_MAX = 250

    def initialize(string)
      @string = string
      @bytes = string.bytes
      @fallbacks = [0, 0] # after so many matching bytes and a mismatch, this many still match
      @bytes.drop(1).each { |byte| @fallbacks << matched_after(@fallbacks.last, byte) }
    end

    def bytesize = @bytes.size

    # Returns the pieces of a text that is not empty, including the empty pieces.
    def split(text)
      return text.split(@string, -1) if bytesize <= NATIVE_SIZE_MAX

      pieces = []
      start = matched = 0
      text.each_byte.with_index(1) do |byte, stop|
        next if (matched = matched_after(matched, byte)) < bytesize

        pieces << text.byteslice(start...(stop - matched))
        start = stop
        matched = 0
      end
      pieces << text.byteslice(start..)
    end

    private

    def matched_after(matched, byte)
      matched = @fallbacks[matched] while matched.positive? && byte != @bytes[matched]
      byte == @bytes[matched] ? matched + 1 : 0
    end
  end
end
