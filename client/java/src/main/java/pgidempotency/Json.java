package pgidempotency;

import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;

/** Writes SQL arguments and sealed headers, so that the package needs no JSON library. */
final class Json {
  private Json() {}

  /** Takes a string, an integer, a boolean, or a list or a map of those. */
  static String of(Object value) {
    return switch (value) {
      case Map<?, ?> members ->
          members.entrySet().stream()
              .map(member -> of(member.getKey()) + ": " + of(member.getValue()))
              .collect(Collectors.joining(", ", "{", "}"));
      case List<?> items -> items.stream().map(Json::of).collect(Collectors.joining(",", "[", "]"));
      case String text -> quoted(text);
      default -> value.toString();
    };
  }

  /** The text that PostgreSQL gets, whose JSON has no NUL. */
  static String withoutNul(String text) {
    return text.replace('\0', '\ufffd');
  }

  private static String quoted(String text) {
    var json = new StringBuilder("\"");
    for (char letter : withoutNul(text).toCharArray()) {
      if (letter < ' ' || letter == '"' || letter == '\\') {
        json.append("\\u%04x".formatted((int) letter));
      } else {
        json.append(letter);
      }
    }
    return json.append('"').toString();
  }
}
