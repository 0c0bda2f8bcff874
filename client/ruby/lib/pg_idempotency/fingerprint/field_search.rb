# Looks for one field in an upload that is beyond the BodyLimits, and so keeps none of its parts.
require 'pg_idempotency/fingerprint/multipart'
require 'pg_idempotency/fingerprint/run'

class PgIdempotency
  class FieldSearch < Multipart
    SPACE = Run.of(/[ \t]/)

    def initialize(stream, boundary, name)
      super(stream, boundary)
      @name = name
      @parameter = /;#{SPACE}(?i:name)#{SPACE}=#{SPACE}"?#{Regexp.escape(name)}(?![^"; \t\r])/
    end

    # Whether the upload has the field with a value.
    def found?
      return false unless read_to_delimiter { |_preamble| nil }

      until closing_delimiter?
        part = read_part or return false
        return true if part.name == @name && part.content != ''
      end
      false
    end

    private

    # Parses only headers that may name the field. If they are too long for that, we assume that
    # they do, because a missed key would leave the request unprotected.
    def part_of(head)
      return unless head.match?(/content-disposition/i)
      return Part.new unless @parameter.match?(head)

      head.size > CHUNK_SIZE ? Part.new(@name) : super
    end

    def append(part, piece)
      part.content << piece if part.content == ''
    end

    def count_headers(_size) = nil
  end
end
