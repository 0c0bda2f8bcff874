package pgidempotency;

import java.util.Locale;
import java.util.regex.Pattern;

/**
 * Keeps the digits that canonical JSON rounds away, so that 1790000000000000001 and
 * 1790000000000000002 have different fingerprints.
 */
final class LongNumbers {
  static final int SAFE_DIGITS = 15;
  private static final String MARKER = "ff494b4e";
  private static final Pattern STRING_OR_NUMBER =
      Pattern.compile("\"(?:[^\"\\\\]++|\\\\.)*+\"|-?[0-9][0-9.eE+-]*+");

  private LongNumbers() {}

  /**
   * Replaces each number of valid JSON that has more than 15 significant digits, and loses some as
   * a double, with a string of them.
   */
  static String quote(String json) {
    var quoted = new StringBuilder();
    int copied = 0;
    for (var token = STRING_OR_NUMBER.matcher(json); token.find(); ) {
      if (json.charAt(token.start()) != '"' && isLong(token.group())) {
        quoted.append(json, copied, token.start());
        quoted.append('"').append(significantDigits(token.group())).append('"');
        copied = token.end();
      }
    }
    return copied == 0 ? json : quoted.append(json, copied, json.length()).toString();
  }

  /** Returns the fingerprint, from the hashes of a request before and after quote(). */
  static String join(String rounded, String exact) {
    return rounded.substring(0, 32) + MARKER + exact.substring(40);
  }

  private static boolean isLong(String number) {
    if (number.length() <= SAFE_DIGITS) {
      return false;
    }
    String digits = significantDigits(number);
    String rounded = significantDigits(CanonicalNumber.of(Double.parseDouble(number)));
    return digits.length() > SAFE_DIGITS && !digits.equals(rounded);
  }

  private static String significantDigits(String number) {
    String mantissa = number.toLowerCase(Locale.ROOT).split("e")[0];
    String digits = mantissa.replace(".", "").replaceFirst("^[-0]+", "");
    int length = digits.length();
    while (digits.startsWith("0", length - 1)) {
      length--;
    }
    return digits.substring(0, length);
  }
}
