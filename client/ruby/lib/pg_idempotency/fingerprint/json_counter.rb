# frozen_string_literal: true

# Checks JSON against the BodyLimits by its brackets and quotes, without building any value.
require 'strscan'
require 'pg_idempotency/fingerprint/run'

class PgIdempotency
  class JsonCounter
    SPACE = Run.of(/[ \t\r\n]/)
    TEXT = Run.of(/[^"\\]/)
    NO_MARK = /[^"\\\[\]{},:]/
    START = /#{SPACE}(?=[\[{"])/
    ENDING = /#{SPACE}\z/
    # A pattern needs memory for each repetition of a group, so long texts are skipped in parts.
    IN_STRING = /(?:[^"\\]#{TEXT}|\\.){1,1000}/m
    BETWEEN_MARKS = /(?:#{NO_MARK}#{Run.of(NO_MARK)}|"#{TEXT}"|\\.){1,1000}/m
    DEPTH_CHANGES = { '[' => 1, '{' => 1, ',' => 0, ':' => 0, ']' => -1, '}' => -1 }.freeze

    # Returns false if the count shows that the bytes are not one value, as with CSV or lines of
    # JSON, so that the parser need not run. Raises BodyLimits::Exceeded.
    def self.worth_parsing?(bytes, limits)
      is_small = limits.allow?(:json_bytes, bytes.bytesize) &&
                 limits.allow?(:json_values, bytes.count('[{,:'))
      is_small || new(bytes, limits).worth_parsing?
    end

    def initialize(bytes, limits)
      @scanner = StringScanner.new(bytes)
      @limits = limits
    end

    def worth_parsing?
      # Anything else is at most a number, which has no field to ignore and so needs no refusal.
      return @limits.allow?(:json_bytes, @scanner.string.bytesize) unless @scanner.skip(START)

      is_closed = @scanner.skip('"') ? skip_rest_of_string : count_values
      return false unless is_closed && @scanner.skip(ENDING)

      @limits.check(:json_bytes, @scanner.string.bytesize)
      true
    end

    private

    # Reads an array or an object, and returns whether it closes.
    def count_values
      count = depth = 0
      while (change = DEPTH_CHANGES[next_mark])
        count += 1 unless change.negative?
        @limits.check(:json_values, count)
        depth += change
        return true if depth.zero?
      end
      false
    end

    def next_mark
      nil while @scanner.skip(BETWEEN_MARKS) || (@scanner.skip('"') && skip_rest_of_string)
      @scanner.get_byte
    end

    def skip_rest_of_string
      nil while @scanner.skip(IN_STRING)
      @scanner.skip('"')
    end
  end
end
