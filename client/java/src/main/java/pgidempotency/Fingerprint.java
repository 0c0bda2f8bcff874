package pgidempotency;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.OutputStream;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HexFormat;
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

  private final byte[] methodAndPath;
  private final String query;
  private final MessageDigest digest = sha256();
  // Bytes wait here for as long as they can be JSON, and go straight to the digest afterwards.
  private ByteArrayOutputStream possibleJson = new ByteArrayOutputStream();
  private long length;

  Fingerprint(String method, String path, String query) {
    this.query = query;
    methodAndPath = (method.toUpperCase(Locale.ROOT) + "\n" + path + "\n").getBytes(UTF_8);
  }

  /** Covers a field of a form or an upload, before any bytes. */
  void addField(String name, String... values) {
    for (String given : values) {
      String value = given == null ? "" : given; // Spring has null for a PUT's field without "="
      String line = name.length() + ":" + name + " " + value.length() + ":" + value + "\n";
      byte[] bytes = line.getBytes(UTF_8);
      countAsBytes();
      write(bytes, 0, bytes.length);
    }
  }

  @Override
  public void write(int oneByte) {
    write(new byte[] {(byte) oneByte}, 0, 1);
  }

  @Override
  public void write(byte[] bytes, int offset, int count) {
    length += count;
    if (length > LONGEST_JSON) {
      countAsBytes();
    }
    if (possibleJson == null) {
      digest.update(bytes, offset, count);
    } else {
      possibleJson.write(bytes, offset, count);
    }
  }

  private void countAsBytes() {
    if (possibleJson != null) {
      digest.update(methodAndPath);
      digest.update(possibleJson.toByteArray());
      possibleJson = null;
    }
  }

  boolean isEmpty() {
    return length == 0;
  }

  /** Call it once, after the last write. */
  Hash finish() {
    if (possibleJson == null) {
      return new Hash(endDigest());
    }
    byte[] body = possibleJson.toByteArray();
    Optional<CanonicalJson> json = CanonicalJson.of(body);
    if (json.isEmpty()) {
      return new Hash(hashOf(body));
    }
    // PostgreSQL has computed the fingerprint of some keys of formats 4 and 5. The SQL-only
    // installation hashes the bytes of JSON that is too deep for its stack, or that has a character
    // which the database's encoding lacks.
    return new Hash(hashOfJson(json.get(), body), () -> hashOf(body));
  }

  private String hashOfJson(CanonicalJson json, byte[] body) {
    String rounded = hashOf(json.bytes());
    if (!json.mayHaveRounded()) {
      return rounded;
    }
    String sent = new String(body, UTF_8);
    String quoted = LongNumbers.quote(sent);
    if (quoted.equals(sent)) {
      return rounded;
    }
    CanonicalJson exact = CanonicalJson.of(quoted.getBytes(UTF_8)).orElseThrow();
    return LongNumbers.join(rounded, hashOf(exact.bytes()));
  }

  private String hashOf(byte[] body) {
    digest.update(methodAndPath);
    digest.update(body);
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
