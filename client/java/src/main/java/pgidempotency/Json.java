package pgidempotency;

import java.util.HexFormat;
import java.util.List;
import java.util.Map;

/** Writes SQL arguments and sealed headers, so that the package needs no JSON library. */
final class Json {
  private Json() {}

  /** Takes a string, an integer, a boolean, or a list or a map of those. */
  static String of(Object value) {
    var json = new StringBuilder(256);
    append(json, value);
    return json.toString();
  }

  /** The text that PostgreSQL gets, whose JSON has no NUL. */
  static String withoutNul(String text) {
    return text.replace('\0', '\ufffd');
  }

  /** Writes a string as RFC 8785 does. */
  static void appendQuoted(StringBuilder json, String text) {
    json.append('"');
    if (isPlain(text)) {
      json.append(text);
    } else {
      text.chars().forEach(letter -> appendEscaped(json, (char) letter));
    }
    json.append('"');
  }

  private static boolean isPlain(String text) {
    for (char letter : text.toCharArray()) {
      if (letter < ' ' || letter == '"' || letter == '\\') {
        return false;
      }
    }
    return true;
  }

  private static void appendEscaped(StringBuilder json, char letter) {
    switch (letter) {
      case '"', '\\' -> json.append('\\').append(letter);
      case '\b' -> json.append("\\b");
      case '\f' -> json.append("\\f");
      case '\n' -> json.append("\\n");
      case '\r' -> json.append("\\r");
      case '\t' -> json.append("\\t");
      default -> {
        if (letter < ' ') {
          json.append("\\u").append(HexFormat.of().toHexDigits(letter));
        } else {
          json.append(letter);
        }
      }
    }
  }

  private static void append(StringBuilder json, Object value) {
    switch (value) {
      case String text -> appendQuoted(json, withoutNul(text));
      case Map<?, ?> members -> appendObject(json, members);
      case List<?> items -> appendArray(json, items);
      default -> json.append(value);
    }
  }

  private static void appendObject(StringBuilder json, Map<?, ?> members) {
    json.append('{');
    String separator = "";
    for (var member : members.entrySet()) {
      append(json.append(separator), member.getKey());
      append(json.append(": "), member.getValue());
      separator = ", ";
    }
    json.append('}');
  }

  private static void appendArray(StringBuilder json, List<?> items) {
    json.append('[');
    String separator = "";
    for (Object item : items) {
      append(json.append(separator), item);
      separator = ",";
    }
    json.append(']');
  }
}
