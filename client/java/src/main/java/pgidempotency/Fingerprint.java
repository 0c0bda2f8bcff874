package pgidempotency;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.OutputStream;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Optional;

/**
 * Tells a retry from another request with the same key. Write the covered body to this stream.
 *
 * <p>JSON of up to 1 MiB counts in its canonical form, and any other body as its bytes. Stored keys
 * depend on each detail of this class.
 */
final class Fingerprint extends OutputStream {
  private static final int LONGEST_JSON = 1 << 20;
  private static final int TOO_DEEP_FOR_SQL = 500;

  private final byte[] methodAndPath;
  private final String query;
  private final MessageDigest digest = sha256();
  private final ByteArrayOutputStream shortBody = new ByteArrayOutputStream();
  private long length;
  private boolean hasFields;

  Fingerprint(String method, String path, String query) {
    this.query = query;
    methodAndPath = (method.toUpperCase(Locale.ROOT) + "\n" + path + "\n").getBytes(UTF_8);
    digest.update(methodAndPath);
  }

  /** Covers a field of a form or an upload, before any bytes. */
  void addField(String name, String... values) {
    for (String given : values) {
      String value = given == null ? "" : given; // Spring has null for a PUT's field without "="
      String line = name.length() + ":" + name + " " + value.length() + ":" + value + "\n";
      byte[] bytes = line.getBytes(UTF_8);
      hasFields = true;
      write(bytes, 0, bytes.length);
    }
  }

  @Override
  public void write(int oneByte) {
    write(new byte[] {(byte) oneByte}, 0, 1);
  }

  @Override
  public void write(byte[] bytes, int offset, int count) {
    digest.update(bytes, offset, count);
    length += count;
    if (length <= LONGEST_JSON && !hasFields) {
      shortBody.write(bytes, offset, count);
    }
  }

  boolean isEmpty() {
    return length == 0;
  }

  /** Returns the fingerprint, followed by an older one if a key can have that. Call it once. */
  List<String> inHexadecimal() {
    String ofBytes = endDigest();
    boolean mayBeJson = length > 0 && length == shortBody.size();
    Optional<CanonicalJson> json =
        mayBeJson ? CanonicalJson.of(shortBody.toByteArray()) : Optional.empty();
    if (json.isEmpty()) {
      return List.of(ofBytes);
    }
    String ofJson = hashOf(json.get());
    String sent = shortBody.toString(UTF_8);
    String quoted = LongNumbers.quote(sent);
    if (!quoted.equals(sent)) {
      CanonicalJson exact = CanonicalJson.of(quoted.getBytes(UTF_8)).orElseThrow();
      ofJson = LongNumbers.join(ofJson, hashOf(exact));
    }
    return mayHaveCountedAsBytes(json.get()) ? List.of(ofJson, ofBytes) : List.of(ofJson);
  }

  /**
   * PostgreSQL has computed the fingerprint of some keys of formats 4 and 5. The SQL-only
   * installation hashes the bytes of JSON that is too deep for its stack, or that has a character
   * which the database's encoding lacks.
   */
  private static boolean mayHaveCountedAsBytes(CanonicalJson json) {
    return json.depth() >= TOO_DEEP_FOR_SQL || json.text().chars().anyMatch(letter -> letter > 127);
  }

  private String hashOf(CanonicalJson json) {
    digest.update(methodAndPath);
    digest.update(json.text().getBytes(UTF_8));
    return endDigest();
  }

  private String endDigest() {
    byte[] hash = digest.digest();
    if (query != null && !query.isEmpty()) {
      MessageDigest withQuery = sha256();
      withQuery.update(hash);
      hash = withQuery.digest(query.getBytes(UTF_8));
    }
    return HexFormat.of().formatHex(hash);
  }

  static MessageDigest sha256() {
    try {
      return MessageDigest.getInstance("SHA-256");
    } catch (NoSuchAlgorithmException error) {
      throw new IllegalStateException("Each Java runtime has to have SHA-256.", error);
    }
  }
}
