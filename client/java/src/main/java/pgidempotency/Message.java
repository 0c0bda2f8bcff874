package pgidempotency;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.sql.Connection;
import java.sql.SQLDataException;
import java.sql.SQLException;
import java.time.Duration;
import java.util.UUID;
import java.util.regex.Pattern;

/**
 * One delivery of a message, a webhook or a job. {@link #handleOnce} records its id in the same
 * transaction as your rows, so that a second delivery writes nothing. It needs only JDBC.
 *
 * <pre>{@code
 * var message = new Message("billing", id, Duration.ofDays(30), payload);
 * message.handleOnce(connection, () -> createInvoice(connection));
 * }</pre>
 *
 * <p>In Spring, put that into a method with {@code @Transactional(rollbackFor = Exception.class)},
 * so that a checked exception rolls back too. Messages need no secret, so a web application that
 * uses nothing else can set {@code idempotency.enabled=false}.
 */
public final class Message {
  // What a missing value turns into, bare or in the quotes of JSON.
  private static final Pattern PLACEHOLDER =
      Pattern.compile(
          "(\"?)(undefined|null|None|NaN|\\[object Object]|<nil>|0{8}(-0{4}){3}-0{12})\\1");

  private final String consumer;
  private final UUID key;
  private final Duration ttl;
  private final byte[] payloadHash;

  /**
   * Describes a delivery without a payload, so a different message with the same id is skipped in
   * silence.
   *
   * @param consumer who handles the message, such as {@code billing}. Each consumer has its own
   *     keys, so all processes that share the work need the same name.
   * @param id the text that every delivery of this message has in common
   * @param ttl how long the id is remembered. A later delivery runs the callback again.
   * @throws IllegalArgumentException if the consumer or the id is null, empty or not valid Unicode,
   *     the id is what a missing value turns into, such as {@code "null"} or the nil UUID, or the
   *     ttl is not positive
   */
  public Message(String consumer, String id, Duration ttl) {
    this(consumer, id, ttl, null);
  }

  /**
   * Describes a delivery as {@link #Message(String, String, Duration)} does, with a payload.
   *
   * @param consumer who handles the message
   * @param id the text that every delivery of this message has in common
   * @param ttl how long the id is remembered
   * @param payload has to be the same in every delivery, and null counts as empty. Only its SHA-256
   *     reaches PostgreSQL.
   */
  public Message(String consumer, String id, Duration ttl, byte[] payload) {
    if (!isText(consumer) || !isText(id) || ttl == null || ttl.toMillis() <= 0) {
      throw new IllegalArgumentException(
          "a message needs a consumer, an id and a positive ttl, with text in valid Unicode");
    }
    if (PLACEHOLDER.matcher(id).matches()) {
      throw new IllegalArgumentException("the message id " + id + " stands for a missing value");
    }
    this.consumer = consumer;
    this.key = keyOf(consumer, id);
    this.ttl = ttl;
    this.payloadHash = sha256(payload == null ? new byte[0] : payload);
  }

  /**
   * Runs the callback unless the consumer has already handled this message. It never commits or
   * rolls back. If it returns, commit and then acknowledge the message. If it throws, roll back and
   * do not acknowledge.
   *
   * @param <E> what the callback throws
   * @param connection has autocommit off. In a {@code @Transactional} method, get it from {@code
   *     DataSourceUtils.getConnection}. Declare the isolation level on that method, because Spring
   *     ignores the level of a service that joins its transaction.
   * @param callback writes in the connection's transaction. Other effects are not covered.
   * @return whether the callback ran
   * @throws DifferentPayloadException if the id was handled with another payload
   * @throws SQLException with the SQLSTATE IK001 if the first delivery is still running after the
   *     setting {@code idempotency.wait_timeout}, with 25P01 in autocommit, or for a database error
   * @throws E if the callback fails. PostgreSQL then refuses to commit the transaction.
   */
  public <E extends Exception> boolean handleOnce(Connection connection, Callback<E> callback)
      throws SQLException, E {
    if (connection.getAutoCommit()) {
      throw new SQLException(
          "handleOnce needs an open transaction, so turn autocommit off", "25P01");
    }
    MessageStore store = new MessageStore(connection);
    return switch (store.begin(key, consumer, payloadHash, ttl)) {
      case "started" -> {
        callback.run();
        store.complete(key);
        yield true;
      }
      case "replay" -> false;
      case "reuse" -> throw new DifferentPayloadException();
      default ->
          throw new SQLException("the first delivery of this message has not finished", "IK001");
    };
  }

  /**
   * The work that a message asks for.
   *
   * @param <E> what the work throws
   */
  @FunctionalInterface
  public interface Callback<E extends Exception> {
    /**
     * Does the work, and leaves the transaction open.
     *
     * @throws E if the work fails
     */
    void run() throws E;
  }

  /** The consumer has already handled this id with another payload, so a retry fails too. */
  public static final class DifferentPayloadException extends SQLDataException {
    private static final long serialVersionUID = 1;

    private DifferentPayloadException() {
      super("a message with this id had a different payload", "22000");
    }
  }

  /** Java encodes each lone surrogate as a question mark, which would give two ids one key. */
  private static boolean isText(String text) {
    return text != null && !text.isEmpty() && UTF_8.newEncoder().canEncode(text);
  }

  /** The same as idempotency_key in SQL. DerivedKey has it too, but depends on the servlet API. */
  private static UUID keyOf(String consumer, String id) {
    byte[] hash = sha256((withLength(consumer) + withLength(id)).getBytes(UTF_8));
    hash[6] = (byte) (hash[6] & 0x0f | 0x80); // version 8
    hash[8] = (byte) (hash[8] & 0x3f | 0x80); // the variant of RFC 9562
    ByteBuffer halves = ByteBuffer.wrap(hash);
    return new UUID(halves.getLong(), halves.getLong());
  }

  private static String withLength(String part) {
    return part.getBytes(UTF_8).length + ":" + part;
  }

  private static byte[] sha256(byte[] bytes) {
    try {
      return MessageDigest.getInstance("SHA-256").digest(bytes);
    } catch (NoSuchAlgorithmException impossible) {
      throw new AssertionError("every Java platform has SHA-256", impossible);
    }
  }
}
