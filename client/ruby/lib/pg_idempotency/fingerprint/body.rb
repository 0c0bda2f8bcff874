# The body of a request, and the part of it that the fingerprint covers.
require 'cgi/escape'
require 'cgi/util' if RUBY_VERSION < '3.5'
require 'pg_idempotency/fingerprint/body_limits'
require 'pg_idempotency/fingerprint/canonical_json'
require 'pg_idempotency/fingerprint/field_search'
require 'pg_idempotency/fingerprint/delimiter'
require 'pg_idempotency/fingerprint/form_lines'
require 'pg_idempotency/fingerprint/input'
require 'pg_idempotency/fingerprint/long_numbers'
require 'pg_idempotency/fingerprint/multipart'
require 'pg_idempotency/fingerprint/run'

class PgIdempotency
  class Body
    URLENCODED = 'application/x-www-form-urlencoded'.freeze
    UPLOAD = 'multipart/form-data'.freeze
    POINTER = %r{\A(?:/(?:[^/~]|~[01])*)+\z}

    def self.steps_of(pointer)
      is_valid = POINTER.match?(pointer) && !pointer.end_with?('/*')
      raise ArgumentError, "#{pointer.inspect} is not a JSON Pointer to a field" unless is_valid

      pointer.split('/', -1).drop(1).map { |step| step.gsub('~1', '/').gsub('~0', '~') }
    end

    # rewound returns a stream that is at the start of the body.
    # ignored_fields are JSON Pointers. One that is not valid raises an ArgumentError.
    def initialize(content_type, rewound, ignored_fields: [], limits: BodyLimits.new)
      @media_type = Multipart.trim(content_type.b.partition(';').first).downcase
      @boundary = Multipart.parameters(content_type.b)['boundary'].to_s
      @input = Input.new(rewound)
      @limits = limits
      @pointers = ignored_fields.map { |pointer| Body.steps_of(pointer) }
    end

    def length = @input.length
    def multipart? = @media_type.start_with?('multipart/') && !@boundary.empty?
    def form? = @media_type == URLENCODED || upload?

    # Returns the values of a form field. This runs before authentication, so it parses as little as
    # it can, and raises TooLarge only if the body may have the field. is_too_long comes from
    # Content-Length.
    def values_of(name, is_too_long: false)
      upload? ? upload_values(name, is_too_long) : urlencoded_values(name, is_too_long)
    end

    # Returns what the fingerprint covers, as a string, as chunks or as a LongNumbers::Covered.
    # Raises TooLarge. A well-formed upload is never JSON, so it need not be in memory.
    def covered
      is_long = @input.long?
      return FormLines.of(upload_parts, @pointers) if upload? && upload_parts
      return long_covered if is_long
      return json if json
      return FormLines.of(urlencoded_parts, @pointers) if @media_type == URLENCODED

      multipart? ? delimiter.split(@input.bytes).join('--').b : @input.bytes
    end

    def json_or_bytes = @input.long? ? @input : json || @input.bytes

    private

    def upload? = @media_type == UPLOAD && multipart?
    def delimiter = Delimiter.new("--#{@boundary}".b)

    def long_covered
      @limits.check(:form_text, length) if @media_type == URLENCODED

      multipart? ? @input.replacing(delimiter, '--') : @input
    end

    def json
      @json = read_json unless defined?(@json)
      @json
    end

    def read_json
      rounded = CanonicalJson.of(@input.bytes, @pointers, @limits) or return
      quoted = LongNumbers.quote(@input.bytes)
      return rounded if quoted == @input.bytes

      exact = CanonicalJson.new(quoted.force_encoding(Encoding::UTF_8)).document(@pointers).b
      exact == rounded ? rounded : LongNumbers::Covered.new(rounded, exact)
    end

    # Returns nil for a broken upload.
    def upload_parts(&on_part)
      unless defined?(@upload_parts)
        @upload_parts = Multipart.new(@input.stream, @boundary, @limits).parts(&on_part)
      end
      @upload_parts
    end

    def upload_values(name, is_too_long)
      return [] unless @input.match?(Regexp.new(Regexp.escape(name)), name.bytesize)

      found = upload_parts { |part| raise TooLarge if is_too_long && part.name == name }
      found.to_a.select { |part| part.name == name }.map(&:content)
    rescue BodyLimits::Exceeded
      raise if FieldSearch.new(@input.stream, @boundary, name).found?

      []
    end

    # Returns the bytes of a URL-encoded form that is within the limits.
    def urlencoded_bytes
      @limits.check(:form_text, length)
      @limits.check(:fields, @input.bytes.count('&') + 1)
      @limits.check(:escapes, @input.bytes.count('%+['))
      @input.bytes
    end

    def urlencoded_parts
      # CGI.unescape would overlook a plus sign after a percent sign at the end of a value.
      urlencoded_bytes.tr('+', ' ').split('&').reject(&:empty?).map do |pair|
        name, _, value = pair.partition('=')
        Multipart::Part.new(unescape(name), nil, unescape(value))
      end
    end

    def unescape(text) = CGI.unescape(text, Encoding::BINARY)

    def urlencoded_values(name, is_too_long)
      letters = name.bytes.map { |byte| format('(?:\x%<byte>02x|(?i:%%%<byte>02x))', byte: byte) }
                    .join
      return [] unless @input.match?(/&#{letters}=[^&]/, (3 * name.bytesize) + 3, first: '&')
      raise TooLarge if is_too_long

      raw_values(letters).map { |value| unescape(value.tr('+', ' ')) }
    end

    # The fingerprint covers a form beyond the limits as bytes, so we read only its first value.
    def raw_values(letters)
      field = /(?:\A|&)#{letters}=(?=[^&])(#{Run.of(/[^&]/)})/
      urlencoded_bytes.scan(field).flatten
    rescue BodyLimits::Exceeded
      raise if @input.long?

      [@input.bytes[field, 1]]
    end
  end
end
