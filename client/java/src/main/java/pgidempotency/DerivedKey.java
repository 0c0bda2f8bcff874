package pgidempotency;

import static java.nio.charset.StandardCharsets.UTF_8;

import jakarta.servlet.ServletRequest;
import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.util.UUID;

/** The keys that a handler derives from the key of its request. */
public final class DerivedKey {
  private static final String CLAIM = DerivedKey.class.getName();

  private DerivedKey() {}

  /**
   * Returns a key to pass to a payment provider, or to save in a row. It is the same in every retry
   * of the request, and differs between users and between purposes. In SQL, it is {@code
   * idempotency_key(principal_id::text, key::text, purpose)}.
   *
   * <p>A row that contains this key lets you match an unknown outcome to its payment.
   *
   * @param request a request that has passed {@link AtMostOnceFilter}, and has not ended
   * @param purpose what the key is for, such as {@code charge} or {@code refund}
   * @return the derived key. If the request is not protected, because it has no key or no user or
   *     is excluded, each call returns a new random UUID.
   */
  public static UUID of(ServletRequest request, String purpose) {
    if (request.getAttribute(CLAIM) instanceof Reply.Claim claim) {
      return derive(claim.principalId(), claim.key(), purpose);
    }
    return UUID.randomUUID();
  }

  /** The attribute is never removed, because an asynchronous handler outlives the filter's call. */
  static void attach(ServletRequest request, Reply.Claim claim) {
    request.setAttribute(CLAIM, claim);
  }

  /** The same as idempotency_key in SQL. */
  static UUID derive(String... parts) {
    MessageDigest digest = Fingerprint.sha256();
    for (String part : parts) {
      byte[] bytes = part.getBytes(UTF_8);
      digest.update((bytes.length + ":").getBytes(UTF_8));
      digest.update(bytes);
    }
    byte[] hash = digest.digest();
    hash[6] = (byte) (hash[6] & 0x0f | 0x80); // version 8
    hash[8] = (byte) (hash[8] & 0x3f | 0x80); // the variant of RFC 9562
    ByteBuffer halves = ByteBuffer.wrap(hash);
    return new UUID(halves.getLong(), halves.getLong());
  }
}
