package pgidempotency;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.security.GeneralSecurityException;
import java.security.SecureRandom;
import java.text.ParseException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import java.util.Optional;
import java.util.zip.Deflater;
import java.util.zip.Inflater;
import java.util.zip.InflaterInputStream;
import javax.crypto.Cipher;
import javax.crypto.KDF;
import javax.crypto.SecretKey;
import javax.crypto.spec.GCMParameterSpec;
import javax.crypto.spec.HKDFParameterSpec;
import javax.crypto.spec.SecretKeySpec;

/**
 * A secret, and the format of the sealed responses and keyed fingerprints that it makes. All our
 * libraries share that format and its test cases in tests/vectors/sealing.json, and stored keys
 * depend on each detail of it.
 */
final class SealingSecret {
  /** What a sealed response belongs to. It cannot be unsealed for another row. */
  record Row(String owner, String fingerprint, int status) {}

  /** A header is a name in lower case and a value, in which each character is one byte. */
  record Content(List<List<String>> headers, byte[] body) {}

  private static final HexFormat HEX = HexFormat.of();
  private static final SecureRandom RANDOM = new SecureRandom();
  // It begins each label. It is not UTF-8, so PostgreSQL stores a sealed value as bytes.
  private static final String MARKER = "ff494b53";
  private static final String HKDF = "HKDF-SHA256";
  private static final byte[] SALT = "pg_idempotency 1".getBytes(UTF_8);
  private static final int KEY_LENGTH = 32;
  private static final int LABEL_LENGTH = 8;
  private static final int ID_LENGTH = 4; // the part of a label that follows the marker
  private static final int KEYED_HASH_LENGTH = 24;
  private static final int NONCE_LENGTH = 12;
  private static final int TAG_LENGTH = 16;
  private static final int SHORTEST_DEFLATED = 512;
  private static final char PLAIN = 'p';
  private static final char DEFLATED = 'z';

  private final SecretKey key;
  private final String label;

  SealingSecret(String text) {
    var extract = HKDFParameterSpec.ofExtract().addIKM(text.getBytes(UTF_8)).addSalt(SALT);
    try {
      key = KDF.getInstance(HKDF).deriveKey("Generic", extract.extractOnly());
    } catch (GeneralSecurityException error) {
      throw unsupported(error);
    }
    label = MARKER + HEX.formatHex(derive("id"), 0, ID_LENGTH);
  }

  /** The label of the secret that has made a fingerprint or a body. Plain ones have none. */
  static Optional<String> labelOf(byte[] bytes) {
    String start = HEX.formatHex(bytes, 0, Math.min(bytes.length, LABEL_LENGTH));
    return Optional.of(start).filter(digits -> digits.startsWith(MARKER));
  }

  /** Names the secret, in hexadecimal, and reveals nothing about it. */
  String label() {
    return label;
  }

  /** Takes the hash of a request and returns its keyed fingerprint, both in hexadecimal. */
  String fingerprint(String owner, String hash) {
    return label + HEX.formatHex(derive("fingerprint", owner, hash), 0, KEYED_HASH_LENGTH);
  }

  byte[] seal(Row row, Content content) {
    byte[] nonce = new byte[NONCE_LENGTH];
    RANDOM.nextBytes(nonce);
    // Headers are never deflated, because the size of a row could then reveal a token in them.
    Optional<ByteBuffer> deflated = deflateIfShorter(content.body());
    ByteBuffer body = deflated.orElse(ByteBuffer.wrap(content.body()));
    char form = deflated.isPresent() ? DEFLATED : PLAIN;
    byte[] head = (form + Json.of(content.headers()) + "\n").getBytes(UTF_8);
    int length = LABEL_LENGTH + NONCE_LENGTH + head.length + body.remaining() + TAG_LENGTH;
    ByteBuffer sealed = ByteBuffer.allocate(length).put(HEX.parseHex(label)).put(nonce);
    try {
      Cipher cipher = cipherFor(Cipher.ENCRYPT_MODE, row, nonce);
      cipher.update(ByteBuffer.wrap(head), sealed);
      cipher.doFinal(body, sealed);
    } catch (GeneralSecurityException error) {
      throw unsupported(error);
    }
    return sealed.array();
  }

  /** Returns nothing if the value has been changed, or belongs to another row or secret. */
  Optional<Content> unseal(Row row, byte[] sealed) {
    int start = LABEL_LENGTH + NONCE_LENGTH;
    if (sealed.length < start + TAG_LENGTH) {
      return Optional.empty();
    }
    try {
      byte[] nonce = Arrays.copyOfRange(sealed, LABEL_LENGTH, start);
      Cipher cipher = cipherFor(Cipher.DECRYPT_MODE, row, nonce);
      return Optional.of(contentOf(cipher.doFinal(sealed, start, sealed.length - start)));
    } catch (GeneralSecurityException | IOException | ParseException _) {
      return Optional.empty();
    }
  }

  private static Content contentOf(byte[] plain) throws IOException, ParseException {
    int lineEnd = 1;
    while (lineEnd < plain.length && plain[lineEnd] != '\n') {
      lineEnd++;
    }
    if (lineEnd >= plain.length || (plain[0] != PLAIN && plain[0] != DEFLATED)) {
      throw new ParseException("The sealed value has an unknown form.", 0);
    }
    List<List<String>> headers = headersIn(new String(plain, 1, lineEnd - 1, UTF_8));
    var stored = new ByteArrayInputStream(plain, lineEnd + 1, plain.length - lineEnd - 1);
    if (plain[0] == PLAIN) {
      return new Content(headers, stored.readAllBytes());
    }
    try (var inflater = new Inflater(true)) {
      return new Content(headers, new InflaterInputStream(stored, inflater).readAllBytes());
    }
  }

  private static List<List<String>> headersIn(String json) throws ParseException {
    if (!(JsonParser.parse(json) instanceof List<?> pairs)) {
      throw new ParseException("The sealed headers are not an array.", 0);
    }
    var headers = new ArrayList<List<String>>();
    for (Object item : pairs) {
      if (!(item instanceof List<?> pair) || pair.size() != 2) {
        throw new ParseException("A sealed header is not a pair.", 0);
      }
      headers.add(pair.stream().map(String::valueOf).toList());
    }
    return headers;
  }

  private static Optional<ByteBuffer> deflateIfShorter(byte[] body) {
    if (body.length < SHORTEST_DEFLATED) {
      return Optional.empty();
    }
    try (var deflater = new Deflater(Deflater.BEST_SPEED, true)) {
      deflater.setInput(body);
      deflater.finish();
      ByteBuffer deflated = ByteBuffer.allocate(body.length - 1);
      while (!deflater.finished() && deflated.hasRemaining()) {
        deflater.deflate(deflated);
      }
      return deflater.finished() ? Optional.of(deflated.flip()) : Optional.empty();
    }
  }

  /** Each row has a key of its own, which keeps random nonces far from the limit of GCM. */
  private Cipher cipherFor(int mode, Row row, byte[] nonce) throws GeneralSecurityException {
    var rowKey = new SecretKeySpec(derive("response", row.owner(), row.fingerprint()), "AES");
    Cipher cipher = Cipher.getInstance("AES/GCM/NoPadding");
    cipher.init(mode, rowKey, new GCMParameterSpec(TAG_LENGTH * Byte.SIZE, nonce));
    cipher.updateAAD(HEX.parseHex(label));
    cipher.updateAAD(Integer.toString(row.status()).getBytes(UTF_8));
    return cipher;
  }

  private byte[] derive(String... parts) {
    byte[] info = String.join("\0", parts).getBytes(UTF_8);
    try {
      return KDF.getInstance(HKDF).deriveData(HKDFParameterSpec.expandOnly(key, info, KEY_LENGTH));
    } catch (GeneralSecurityException error) {
      throw unsupported(error);
    }
  }

  private static IllegalStateException unsupported(GeneralSecurityException error) {
    return new IllegalStateException("The Java runtime needs HKDF-SHA256 and AES-256-GCM.", error);
  }
}
