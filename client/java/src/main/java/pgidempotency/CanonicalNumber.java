package pgidempotency;

import java.math.BigDecimal;
import java.math.MathContext;

/** Writes a finite double as RFC 8785 requires, which is how JavaScript writes it. */
final class CanonicalNumber {
  private CanonicalNumber() {}

  static String of(double value) {
    if (value == (int) value) { // which includes -0
      return Integer.toString((int) value);
    }
    if (value < 0) {
      return "-" + of(-value);
    }
    BigDecimal decimal = shortestDecimal(value).stripTrailingZeros();
    int exponent = decimal.precision() - decimal.scale() - 1;
    if (exponent >= -6 && exponent < 21) {
      return decimal.toPlainString();
    }
    String mantissa = decimal.scaleByPowerOfTen(-exponent).toPlainString();
    return mantissa + (exponent > 0 ? "e+" : "e") + exponent;
  }

  /** Java's digits are the shortest, but it takes two where one will do: 4.9E-324 for 5e-324. */
  private static BigDecimal shortestDecimal(double value) {
    BigDecimal decimal = BigDecimal.valueOf(value);
    BigDecimal oneDigit = decimal.round(new MathContext(1));
    return oneDigit.doubleValue() == value ? oneDigit : decimal;
  }
}
