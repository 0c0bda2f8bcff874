package pgidempotency;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.text.ParseException;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/** Writes the canonical form of RFC 8785, exactly as idempotency_fingerprint() does. */
final class CanonicalJson {
  private final StringBuilder out = new StringBuilder();
  private final boolean mayHaveRounded;

  private CanonicalJson(Object value, boolean mayHaveRounded) {
    this.mayHaveRounded = mayHaveRounded;
    write(value);
  }

  /** Returns nothing for a body that is not JSON, or has no canonical form. */
  static Optional<CanonicalJson> of(byte[] body) {
    try {
      var parser = new JsonParser(UTF_8.newDecoder().decode(ByteBuffer.wrap(body)).toString());
      Object value = parser.readDocument();
      return Optional.of(
          new CanonicalJson(value, parser.longestNumber() > LongNumbers.SAFE_DIGITS));
    } catch (CharacterCodingException | ParseException refused) {
      return Optional.empty();
    }
  }

  byte[] bytes() {
    return out.toString().getBytes(UTF_8);
  }

  /** Whether a number is long enough to have lost digits. */
  boolean mayHaveRounded() {
    return mayHaveRounded;
  }

  private void write(Object value) {
    switch (value) {
      case Map<?, ?> members -> writeObject(members);
      case List<?> items -> writeArray(items);
      case String text -> Json.appendQuoted(out, text);
      case Double number -> out.append(CanonicalNumber.of(number));
      case null, default -> out.append(value); // true, false or null
    }
  }

  private void writeObject(Map<?, ?> members) {
    out.append('{');
    String separator = "";
    for (var member : members.entrySet()) {
      out.append(separator);
      write(member.getKey());
      out.append(':');
      write(member.getValue());
      separator = ",";
    }
    out.append('}');
  }

  private void writeArray(List<?> items) {
    out.append('[');
    String separator = "";
    for (Object item : items) {
      out.append(separator);
      write(item);
      separator = ",";
    }
    out.append(']');
  }
}
