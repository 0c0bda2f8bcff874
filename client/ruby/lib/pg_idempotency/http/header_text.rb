# Encodes header values for storage, because they can have any bytes, but JSON has to be UTF-8.
class PgIdempotency
  # UTF-8 is stored as it is. In any other value, the bytes above ASCII become the characters for
  # private use from U+EF80 to U+EFFF, as in the C++ library.
  module HeaderText
    OFFSET = 0xEF00
    STAND_IN = /[\uEF80-\uEFFF]/

    module_function

    def encode(value)
      text = value.to_s.dup.force_encoding(Encoding::UTF_8)
      is_plain = text.valid_encoding? && !STAND_IN.match?(text)
      text = text.bytes.map { |byte| byte < 0x80 ? byte : OFFSET + byte }.pack('U*') unless is_plain
      text.tr("\0", "\uFFFD")
    end

    # Each value is a string or an array. If any value is not UTF-8, all values become binary
    # strings, because Puma cannot join binary and UTF-8 strings.
    def decode(headers)
      return headers if headers.values.flatten.none?(STAND_IN)

      headers.transform_values do |value|
        value.is_a?(Array) ? value.map { |text| bytes_of(text) } : bytes_of(value)
      end
    end

    def bytes_of(text)
      text.each_char.map do |character|
        STAND_IN.match?(character) ? [character.ord - OFFSET].pack('C') : character.b
      end.join
    end
  end
end
