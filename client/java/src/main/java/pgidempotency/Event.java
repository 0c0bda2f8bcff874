package pgidempotency;

import java.util.Locale;

/**
 * Something that has happened to a request with a key. Alert on {@link Kind#FAILED}.
 *
 * @param kind what has happened
 * @param action the method and the path, such as {@code POST /orders/7}
 * @param status that of the response, or 0 if there is none yet
 * @param detail the problem's code for {@link Kind#REFUSED}, the reason for {@link Kind#FAILED},
 *     and otherwise empty
 */
public record Event(Kind kind, String action, int status, String detail) {
  /** The kinds of events, which mean the same in all of our libraries. */
  public enum Kind {
    /** The key is free, so the handler runs. */
    STARTED,
    /** The response was stored for retries. */
    STORED,
    /** The response was not stored. */
    NOT_STORED,
    /** A retry got the stored response. */
    REPLAYED,
    /** The key caused a 4xx. */
    REFUSED,
    /** The filter repeats a statement, as after a deadlock. */
    RETRIED,
    /** The connection was lost, so the filter cannot tell yet whether its commit arrived. */
    IN_DOUBT,
    /**
     * The filter sent a 500 or 503. With the detail {@code outcome_unknown}, a handler has failed,
     * and a person has to settle its key.
     */
    FAILED;

    /** Returns the name that the other libraries use, such as {@code not_stored}. */
    @Override
    public String toString() {
      return name().toLowerCase(Locale.ROOT);
    }
  }
}
