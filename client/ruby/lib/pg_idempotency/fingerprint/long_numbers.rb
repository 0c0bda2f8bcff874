# Keeps the digits that canonical JSON rounds away, so that 1790000000000000001 and
# 1790000000000000002 have different fingerprints.
require 'pg_idempotency/fingerprint/canonical_number'
require 'pg_idempotency/fingerprint/run'

class PgIdempotency
  module LongNumbers
    SAFE_DIGITS = 15
    MARKER = 'ff494b4e'.freeze
    # It also matches inside a string, but never in an exponent or from the middle of a number.
    MAY_BE_LONG = /(?<![0-9.eE+"-])-?[0-9.]{16}#{Run.of(/[0-9.eE+-]/)}/

    # The canonical JSON of a body with long numbers, before and after quote.
    Covered = Struct.new(:rounded, :exact)

    module_function

    # Replaces each number of valid JSON that has more than 15 significant digits, and loses some as
    # a double, with a string of them.
    def quote(bytes)
      return bytes unless bytes.tr('1-9.', '0').include?('0' * (SAFE_DIGITS + 1))

      quotes = counted = 0
      bytes.gsub(MAY_BE_LONG) do |number|
        start = Regexp.last_match.begin(0)
        quotes += bytes[counted...start].gsub(/\\[\\"]/, '').count('"')
        counted = start
        digits = digits_if_long(number) if quotes.even?
        digits ? "\"#{digits}\"" : number
      end
    end

    # Returns the fingerprint, from the hashes of a request before and after quote.
    def join(rounded, exact) = "#{rounded[0, 32]}#{MARKER}#{exact[40..]}"

    def digits_if_long(number)
      digits = significant_digits(number)
      return if digits.size <= SAFE_DIGITS

      digits unless digits == significant_digits(CanonicalNumber.of(number))
    end

    def significant_digits(number)
      mantissa = number.partition(/e/i).first
      first = mantissa.index(/[1-9]/) or return ''
      mantissa[first..mantissa.rindex(/[1-9]/)].delete('.')
    end
  end
end
