# Writes a JSON number in canonical form, which is how ECMAScript prints the nearest double.
require 'pg_idempotency/fingerprint/run'

class PgIdempotency
  module CanonicalNumber
    SMALL_INTEGER = /\A-?[1-9][0-9]{0,14}\z/
    # String#to_f rounds a number of this length correctly.
    SHORT_DECIMAL = /\A[-.0-9]{1,19}\z/
    DIGITS = Run.of(/[0-9]/)
    # An exponent of 12 digits is already out of range for any body, so we drop further digits.
    PARTS = /\A-?(?<whole>[0-9]#{DIGITS})(?:\.(?<fraction>[0-9]#{DIGITS}))?
             (?:[eE](?<sign>[+-]?)#{Run.of(/0/)}(?<exponent>[0-9]{0,12})#{DIGITS})?\z/x
    # No number between two doubles needs more digits to decide which one is nearer.
    DIGITS_MAX = 800
    POINTS = (-330..310)
    LEAST_EXPONENT = -1074

    # The value is 0.digits times 10 to the power of point.
    Decimal = Struct.new(:digits, :point)

    module_function

    # Returns nil if the number is beyond the range of a double.
    def of(text)
      return text if SMALL_INTEGER.match?(text)

      double = SHORT_DECIMAL.match?(text) ? text.to_f : nearest_double(decimal_of(text))
      return if double.infinite?
      return '0' if double.zero?

      shortest = double.abs.to_s
      unsigned = if shortest.include?('e')
                   layout(decimal_of(shortest))
                 else
                   shortest.delete_suffix('.0')
                 end
      text.start_with?('-') ? "-#{unsigned}" : unsigned
    end

    # A number can fill a whole body, so this copies only enough digits to exceed DIGITS_MAX.
    def decimal_of(text)
      parts = PARTS.match(text)
      dot = parts.end(:whole)
      last = text.rindex(/[1-9]/, parts.end(:fraction) || dot) or return Decimal.new('', 0)
      first = text.index(/[1-9]/)
      digits = text[first..[last, first + DIGITS_MAX + 1].min].delete('.')
      point = first < dot ? dot - first : dot - first + 1
      Decimal.new(digits, point + "#{parts[:sign]}#{parts[:exponent]}".to_i)
    end

    # We round a long number ourselves, because String#to_f ignores late digits that can decide the
    # rounding.
    def nearest_double(decimal)
      return 0.0 if decimal.digits.empty? || decimal.point < POINTS.begin
      return Float::INFINITY if decimal.point > POINTS.end

      digits = decimal.digits
      digits = "#{digits[0, DIGITS_MAX]}1" if digits.size > DIGITS_MAX
      round(digits.to_i * (10r**(decimal.point - digits.size)))
    end

    def round(exact)
      exponent = exact.numerator.bit_length - exact.denominator.bit_length - Float::MANT_DIG
      exponent += 1 if exact >= 2r**(exponent + Float::MANT_DIG)
      exponent = [exponent, LEAST_EXPONENT].max
      Math.ldexp((exact / (2r**exponent)).round(half: :even), exponent)
    end

    def layout(decimal)
      digits = decimal.digits
      point = decimal.point
      return digits.ljust(point, '0') if point.between?(digits.size, 21)
      return "#{digits[0, point]}.#{digits[point..]}" if point.between?(1, 21)
      return "0.#{'0' * -point}#{digits}" if point.between?(-5, 0)

      mantissa = digits.size == 1 ? digits : "#{digits[0]}.#{digits[1..]}"
      format('%<mantissa>se%<exponent>+d', mantissa: mantissa, exponent: point - 1)
    end
  end
end
