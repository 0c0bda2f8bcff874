# Gives the values of stored headers their bytes, and an encoding that HTTP servers can send.
class PgIdempotency
  module HeaderText
    OFFSET = 0xEF00
    STAND_IN = /[\uEF80-\uEFFF]/

    module_function

    # Takes the headers of a row that is not sealed. Its JSON has to be UTF-8, so in any other value
    # the characters for private use from U+EF80 to U+EFFF stand for the bytes above ASCII.
    def decode(headers)
      return headers if headers.values.flatten.none?(STAND_IN)

      map_values(headers) { |text| bytes_of(text) }
    end

    # Takes binary values. They become UTF-8 only if all of them are, because Puma cannot join
    # binary and UTF-8 strings.
    def joinable(headers)
      texts = map_values(headers) { |bytes| bytes.dup.force_encoding(Encoding::UTF_8) }
      texts.values.flatten.all?(&:valid_encoding?) ? texts : headers
    end

    # Rack has several headers of one name as lines or as an array. Returns the bytes of each.
    def lines_of(value)
      value.is_a?(Array) ? value.flat_map { |inner| lines_of(inner) } : value.to_s.b.split("\n")
    end

    # Each value is a string or an array.
    def map_values(headers, &block)
      headers.transform_values { |value| value.is_a?(Array) ? value.map(&block) : yield(value) }
    end

    def bytes_of(text)
      text.each_char.map do |character|
        STAND_IN.match?(character) ? [character.ord - OFFSET].pack('C') : character.b
      end.join
    end
  end
end
