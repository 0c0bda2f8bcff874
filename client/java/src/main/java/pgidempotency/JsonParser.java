package pgidempotency;

import java.text.ParseException;
import java.util.ArrayList;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/**
 * Reads the JSON that has a canonical form, so it refuses duplicate names, lone surrogates, numbers
 * beyond a double, and very deep nesting. Stored keys depend on exactly what it accepts, which
 * therefore must not vary with the version of the application's JSON library.
 */
final class JsonParser {
  private static final int MAX_DEPTH = 1000;
  private static final char END = '\0'; // stands for the end of the text, and is valid nowhere

  private final char[] text;
  private final boolean allowsDuplicates;
  private int position;
  private int longestNumber;

  JsonParser(String text) {
    this(text, false);
  }

  private JsonParser(String text, boolean allowsDuplicates) {
    this.text = text.toCharArray();
    this.allowsDuplicates = allowsDuplicates;
  }

  /** Returns a Map that is sorted by UTF-16 code units, a List, String, Double, Boolean or null. */
  static Object parse(String text) throws ParseException {
    return new JsonParser(text).readDocument();
  }

  /** Returns no members unless the text is an object. As in jsonb, the last duplicate counts. */
  static Map<?, ?> membersOf(String text) {
    try {
      Object value = new JsonParser(text, true).readDocument();
      return value instanceof Map<?, ?> members ? members : Map.of();
    } catch (ParseException _) {
      return Map.of();
    }
  }

  /** Does the same as {@link #parse}. Call it once. */
  Object readDocument() throws ParseException {
    Object value = readValue(0);
    skipSpaces();
    require(position == text.length);
    return value;
  }

  /** The characters of the longest number that has been read. */
  int longestNumber() {
    return longestNumber;
  }

  private Object readValue(int depth) throws ParseException {
    return switch (skipSpaces()) {
      case '"' -> readString();
      case '{' -> readObject(depth + 1);
      case '[' -> readArray(depth + 1);
      case 't' -> readWord("true", true);
      case 'f' -> readWord("false", false);
      case 'n' -> readWord("null", null);
      default -> readNumber();
    };
  }

  private Boolean readWord(String word, Boolean value) throws ParseException {
    for (int index = 0; index < word.length(); index++) {
      require(next() == word.charAt(index));
    }
    return value;
  }

  private Map<String, Object> readObject(int depth) throws ParseException {
    require(depth <= MAX_DEPTH && takes('{'));
    var members = new TreeMap<String, Object>();
    while (!takes('}')) {
      int count = members.size();
      require(count == 0 || takes(','));
      String name = readString();
      require(takes(':'));
      members.put(name, readValue(depth));
      require(allowsDuplicates || members.size() > count);
    }
    return members;
  }

  private List<Object> readArray(int depth) throws ParseException {
    require(depth <= MAX_DEPTH && takes('['));
    var items = new ArrayList<Object>();
    while (!takes(']')) {
      require(items.isEmpty() || takes(','));
      items.add(readValue(depth));
    }
    return items;
  }

  private String readString() throws ParseException {
    require(takes('"'));
    int start = position;
    while (standsForItself(peek())) {
      position++;
    }
    var plain = new String(text, start, position - start);
    return skips('"') ? plain : readRestOfString(new StringBuilder(plain));
  }

  private static boolean standsForItself(char letter) {
    return letter >= ' ' && letter < Character.MIN_SURROGATE && letter != '"' && letter != '\\';
  }

  private String readRestOfString(StringBuilder string) throws ParseException {
    boolean needsLowSurrogate = false;
    for (char letter = next(); letter != '"'; letter = next()) {
      require(letter >= ' ');
      char unit = letter == '\\' ? readEscape() : letter;
      require(Character.isLowSurrogate(unit) == needsLowSurrogate);
      needsLowSurrogate = Character.isHighSurrogate(unit);
      string.append(unit);
    }
    require(!needsLowSurrogate);
    return string.toString();
  }

  private char readEscape() throws ParseException {
    char letter = next();
    return switch (letter) {
      case '"', '\\', '/' -> letter;
      case 'b' -> '\b';
      case 'f' -> '\f';
      case 'n' -> '\n';
      case 'r' -> '\r';
      case 't' -> '\t';
      case 'u' -> readCodeUnit();
      default -> throw refusal();
    };
  }

  private char readCodeUnit() throws ParseException {
    int unit = 0;
    for (int count = 0; count < 4; count++) {
      char digit = next();
      require(HexFormat.isHexDigit(digit));
      unit = 16 * unit + HexFormat.fromHexDigit(digit);
    }
    return (char) unit;
  }

  private Double readNumber() throws ParseException {
    int start = position;
    skips('-');
    require(skips('0') || skipsDigits());
    require(!skips('.') || skipsDigits());
    if (skips('e') || skips('E')) {
      if (!skips('+')) {
        skips('-');
      }
      require(skipsDigits());
    }
    longestNumber = Math.max(longestNumber, position - start);
    double value = Double.parseDouble(new String(text, start, position - start));
    require(Double.isFinite(value));
    return value;
  }

  private boolean skipsDigits() {
    int start = position;
    while (peek() >= '0' && peek() <= '9') {
      position++;
    }
    return position > start;
  }

  /** Skips spaces, and then the token if it comes next. */
  private boolean takes(char token) {
    skipSpaces();
    return skips(token);
  }

  private boolean skips(char letter) {
    if (peek() != letter) {
      return false;
    }
    position++;
    return true;
  }

  /** Returns the character after the spaces. */
  private char skipSpaces() {
    char letter = peek();
    while (letter == ' ' || letter == '\t' || letter == '\r' || letter == '\n') {
      position++;
      letter = peek();
    }
    return letter;
  }

  private char peek() {
    return position < text.length ? text[position] : END;
  }

  private char next() throws ParseException {
    require(position < text.length);
    return text[position++];
  }

  private void require(boolean isValid) throws ParseException {
    if (!isValid) {
      throw refusal();
    }
  }

  private ParseException refusal() {
    return new ParseException("The text has no canonical form.", position);
  }
}
