package pgidempotency;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.text.ParseException;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/** Writes the canonical form of RFC 8785, exactly as idempotency_fingerprint() does. */
final class CanonicalJson {
  private final StringBuilder out = new StringBuilder();
  private int level;
  private int depth;

  private CanonicalJson() {}

  /** Returns nothing for a body that is not JSON, or has no canonical form. */
  static Optional<CanonicalJson> of(byte[] body) {
    try {
      String text = UTF_8.newDecoder().decode(ByteBuffer.wrap(body)).toString();
      var json = new CanonicalJson();
      json.write(JsonParser.parse(text));
      return Optional.of(json);
    } catch (CharacterCodingException | ParseException refused) {
      return Optional.empty();
    }
  }

  String text() {
    return out.toString();
  }

  /** The deepest nesting of arrays and objects. */
  int depth() {
    return depth;
  }

  private void open(char bracket) {
    out.append(bracket);
    level++;
    depth = Math.max(depth, level);
  }

  private void close(char bracket) {
    out.append(bracket);
    level--;
  }

  private void write(Object value) {
    switch (value) {
      case Map<?, ?> members -> writeObject(members);
      case List<?> items -> writeArray(items);
      case String text -> writeString(text);
      case Double number -> out.append(CanonicalNumber.of(number));
      case null, default -> out.append(value); // true, false or null
    }
  }

  private void writeObject(Map<?, ?> members) {
    open('{');
    String separator = "";
    for (var member : members.entrySet()) {
      out.append(separator);
      write(member.getKey());
      out.append(':');
      write(member.getValue());
      separator = ",";
    }
    close('}');
  }

  private void writeArray(List<?> items) {
    open('[');
    String separator = "";
    for (Object item : items) {
      out.append(separator);
      write(item);
      separator = ",";
    }
    close(']');
  }

  private void writeString(String text) {
    out.append('"');
    for (char letter : text.toCharArray()) {
      switch (letter) {
        case '"', '\\' -> out.append('\\').append(letter);
        case '\b' -> out.append("\\b");
        case '\f' -> out.append("\\f");
        case '\n' -> out.append("\\n");
        case '\r' -> out.append("\\r");
        case '\t' -> out.append("\\t");
        default -> {
          if (letter < ' ') {
            out.append("\\u").append(HexFormat.of().toHexDigits(letter));
          } else {
            out.append(letter);
          }
        }
      }
    }
    out.append('"');
  }
}
