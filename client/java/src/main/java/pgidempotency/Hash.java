package pgidempotency;

import java.util.function.Supplier;

/**
 * The plain fingerprint of a request, in hexadecimal. Only a plain row can have the older one, so
 * that is computed when such a row does not match.
 */
record Hash(String current, Supplier<String> older) {
  Hash(String current) {
    this(current, () -> current);
  }

  /** Chooses what to send for a key whose row has this plain fingerprint. */
  String closestTo(String stored) {
    return stored.equals(current) || stored.equals(older.get()) ? stored : current;
  }
}
