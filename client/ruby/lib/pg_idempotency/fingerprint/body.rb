# The body of a request, and the part of it that the fingerprint covers.
require 'pg_idempotency/fingerprint/canonical_json'
require 'pg_idempotency/fingerprint/form_lines'
require 'pg_idempotency/fingerprint/multipart'

class PgIdempotency
  class Body
    CHUNK_SIZE = Multipart::CHUNK_SIZE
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
    def initialize(content_type, rewound, ignored_fields: [])
      @media_type = Multipart.trim(content_type.b.partition(';').first).downcase
      @boundary = Multipart.parameters(content_type.b)['boundary'].to_s
      @rewound = rewound
      @pointers = ignored_fields.map { |pointer| Body.steps_of(pointer) }
    end

    def form? = @media_type == URLENCODED || upload?

    # The values of a field. It is asked before authentication, so it parses as little as it can.
    def values_of(name)
      return urlencoded_values(name) unless upload?
      return [] unless contains?(name)

      parts.to_a.select { |part| part.name == name }.map(&:content)
    end

    # A well-formed upload is never JSON, so it need not be in memory.
    def covered
      return FormLines.of(parts, @pointers) if upload? && parts
      return json if json
      return FormLines.of(parts, @pointers) if @media_type == URLENCODED

      multipart? ? bytes.gsub("--#{@boundary}".b, '--') : bytes
    end

    def json_or_bytes = json || bytes

    private

    def multipart? = @media_type.start_with?('multipart/') && !@boundary.empty?
    def upload? = @media_type == UPLOAD && multipart?
    def bytes = @bytes ||= @rewound.call.read.to_s.b

    def json
      @json = CanonicalJson.of(bytes, @pointers) unless defined?(@json)
      @json
    end

    # Returns nil for a broken upload.
    def parts
      @parts ||= upload? ? Multipart.new(@rewound.call, @boundary).parts : urlencoded_parts
    end

    def urlencoded_parts
      bytes.split('&').reject(&:empty?).map do |pair|
        name, _, value = pair.tr('+', ' ').partition('=')
        Multipart::Part.new(name: Multipart.unescape(name), content: Multipart.unescape(value))
      end
    end

    def urlencoded_values(name)
      letters = name.bytes.map { |byte| format('(?:\x%<byte>02x|(?i:%%%<byte>02x))', byte: byte) }
      bytes.scan(/(?:\A|&)#{letters.join}=([^&]*)/).map do |(value)|
        Multipart.unescape(value.tr('+', ' '))
      end
    end

    def contains?(text)
      stream = @rewound.call
      tail = ''.b
      while (chunk = stream.read(CHUNK_SIZE))
        window = tail + chunk.b
        return true if window.include?(text)

        tail = window[-text.size..] || window
      end
      false
    end
  end
end
