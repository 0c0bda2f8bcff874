# Decodes a response body to which the application has applied HTTP/1.1's chunked encoding.
require 'strscan'

class PgIdempotency
  # A Rack application that sets Transfer-Encoding frames the chunks, as "render stream: true" does
  # in older versions of Rails. The frames belong to one connection, so only the content is stored.
  module Chunks
    SIZE_LINE = /(\h{1,8})(?:;[^\r]*)?\r\n/n
    END_OF_CHUNK = /\r\n/n

    module_function

    # Returns the body without its frames, or nil unless the bytes are complete chunks.
    def content_of(bytes)
      scanner = StringScanner.new(bytes)
      content = ''.b
      while scanner.scan(SIZE_LINE)
        size = scanner[1].hex
        return content if size.zero?
        return if size > scanner.rest_size

        content << scanner.peek(size)
        scanner.pos += size
        return unless scanner.skip(END_OF_CHUNK)
      end
    end
  end
end
