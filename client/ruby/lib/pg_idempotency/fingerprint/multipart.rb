# Parses a multipart upload as a stream. We cannot use Rack's parser, because it loses repeated
# field names and the escapes in file names.
require 'openssl'
require 'pg_idempotency/fingerprint/body_limits'
require 'pg_idempotency/fingerprint/input'

class PgIdempotency
  class Multipart
    CHUNK_SIZE = Input::CHUNK_SIZE
    EMPTY_LINE = "\r\n\r\n".freeze
    PARAMETER = /
      ;(?<name>[^=;]*+)=[ \t]*+
      (?:"(?<quoted>(?:\\["\\]|[^"])*+)(?<closed>"?)[^;]*+|(?<plain>[^;]*+))
    /mnx

    # A field has no file name. The content of a file is its SHA-256 in hexadecimal.
    Part = Struct.new(:name, :file_name, :content)

    def self.trim(text) = text[/[^ \t](?:.*[^ \t])?/mn] || ''
    def self.unescape(text) = text.gsub(/%\h\h/n) { |escape| escape[1, 2].hex.chr }

    # The parameters of a header such as Content-Type, by their names in lower case.
    def self.parameters(header)
      found = {}
      header.scan(PARAMETER) do |name, quoted, closed, plain|
        break if closed == ''

        found[trim(name).downcase] ||= plain ? trim(plain) : quoted.gsub(/\\(["\\])/n, '\1')
      end
      found
    end

    def initialize(stream, boundary, limits = BodyLimits.new)
      @stream = stream
      @limits = limits
      @delimiter = "\r\n--".b + boundary
      @buffer = "\r\n".b
      @text_size = 0
      @header_size = 0
    end

    # Yields each part when it is read. Returns nil if the upload is not well-formed.
    # Raises BodyLimits::Exceeded if the text fields or the headers of the parts are too long.
    def parts
      return unless read_to_delimiter { |_preamble| nil }

      parts = []
      until closing_delimiter?
        part = read_part or return
        yield part if block_given?
        parts << part unless empty_file_input?(part)
      end
      parts.each { |found| finish(found) }
    end

    private

    def fill
      chunk = @stream.read(CHUNK_SIZE)
      chunk && (@buffer << chunk.b)
    end

    def closing_delimiter?
      nil while @buffer.size < 2 && fill
      @buffer.start_with?('--')
    end

    # Yields the bytes before the next delimiter in pieces, and returns whether there is one.
    def read_to_delimiter
      until (position = @buffer.index(@delimiter))
        yield take(@buffer.size - @delimiter.size) if @buffer.size > @delimiter.size
        return false unless fill
      end
      yield take(position)
      take(@delimiter.size)
      true
    end

    def take(count)
      taken = @buffer.byteslice(0, count)
      @buffer = @buffer.byteslice(count..)
      taken
    end

    def read_part
      head = ''.b
      part = nil
      is_complete = read_to_delimiter do |piece|
        next append(part, piece) if part

        searched = [head.size - EMPTY_LINE.size, 0].max
        position = (head << piece).index(EMPTY_LINE, searched)
        count_text(position ? position - (head.size - piece.size) : piece.size)
        next unless position

        count_headers(position)
        part = part_of(head[0, position]) or break false
        append(part, head[(position + EMPTY_LINE.size)..])
      end
      part if is_complete
    end

    def append(part, piece)
      count_text(piece.size) if part.content.is_a?(String)
      part.content << piece
    end

    def count_text(size)
      @text_size += size
      @limits.check(:form_text, @text_size)
    end

    def count_headers(size)
      @header_size += size
      @limits.check(:part_headers, @header_size)
    end

    def part_of(head)
      padding, *lines = head.split("\r\n")
      parameters = Multipart.parameters(disposition_in(lines))
      return unless Multipart.trim(padding.to_s).empty? && parameters.key?('name')

      file_name = file_name_in(parameters)
      content = file_name.to_s.empty? ? ''.b : OpenSSL::Digest.new('SHA256')
      Part.new(parameters['name'], file_name, content)
    end

    def disposition_in(lines)
      lines.each do |line|
        name, _, value = line.partition(':')
        return value if Multipart.trim(name).downcase == 'content-disposition'
      end
      ''
    end

    def file_name_in(parameters)
      extended = parameters['filename*'] or return parameters['filename']
      _charset, _language, name = extended.split("'", 3)
      Multipart.unescape(name || extended)
    end

    def empty_file_input?(part) = part.file_name == '' && part.content.empty?

    def finish(part)
      part.file_name = nil if part.file_name == ''
      part.content = part.content.hexdigest if part.file_name
    end
  end
end
