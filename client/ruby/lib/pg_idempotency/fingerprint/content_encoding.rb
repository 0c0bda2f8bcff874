# Decodes a compressed body, since a retry that is compressed again can have other bytes.
require 'zlib'
require 'pg_idempotency/fingerprint/input'

class PgIdempotency
  module ContentEncoding
    GZIP = Zlib::MAX_WBITS + 16
    WINDOW_BITS = { 'gzip' => GZIP, 'x-gzip' => GZIP, 'deflate' => Zlib::MAX_WBITS }.freeze

    module_function

    # Returns the decoded body, or nil if the encoding is unknown, the body is broken, or the result
    # exceeds Input::MEMORY_MAX.
    def decode(encoding, input)
      window_bits = WINDOW_BITS[encoding.to_s.b.strip.downcase] or return
      decoded = ''.b
      is_complete = inflate(input, Zlib::Inflate.new(window_bits)) do |piece|
        return nil if decoded.bytesize + piece.bytesize > Input::MEMORY_MAX

        decoded << piece
      end
      decoded if is_complete
    rescue Zlib::Error
      nil
    end

    # Yields the decoded bytes in pieces. A body can consist of several compressed streams.
    def inflate(input, inflater, &block)
      input.each do |chunk|
        until chunk.empty?
          inflater.reset if inflater.finished?
          used_before = inflater.total_in
          inflater.inflate(chunk, &block)
          chunk = inflater.finished? ? chunk.byteslice((inflater.total_in - used_before)..) : ''
        end
      end
      inflater.finished?
    ensure
      inflater.reset # or Zlib warns about a stream that has not ended
      inflater.close
    end
  end
end
