package pgidempotency.internal;

import java.sql.Connection;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;

/** An open transaction of the application's framework, which the handler joins on this thread. */
public interface Transaction extends AutoCloseable {
  /**
   * How long we wait for PostgreSQL, except for a commit, if the application has no socket timeout.
   */
  Duration DEFAULT_TIMEOUT = Duration.ofMinutes(1);

  /** {@return the transaction's connection, which the caller must not close} */
  Connection connection();

  /** {@return the name of the handler, which is the same for all of its paths} */
  String handler();

  /** {@return the handler's exception, even if the framework has made a response of it, or null} */
  Throwable exception();

  /** {@return whether that exception is a conflict, such as a failed optimistic lock} */
  boolean hasConflict();

  /**
   * Sets what to do when the handler throws, before a fallback or an exception handler runs.
   *
   * @param listener must not throw
   */
  void onException(Runnable listener);

  /** {@return whether advice around the handler has returned a result despite that exception} */
  boolean hasFallenBack();

  /**
   * {@return the properties, like {@code shop.Item.name}, that have changed since the handler and
   * its advice have returned, although nothing has asked to save them}
   */
  List<String> unintendedChanges();

  /** {@return the ways in which the key may change the rows that a success commits} */
  Set<Warning> warningsOfSuccess();

  /** {@return whether the ORM or a listener has been given work since the exception} */
  boolean hasWorkSinceException();

  /** {@return whether the connection has been closed} */
  boolean isDisconnected();

  /** {@return whether the handler has suspended the transaction to work outside of it} */
  boolean wasSuspended();

  /** {@return whether the application has registered callbacks for the transaction's end} */
  boolean hasCallbacks();

  /**
   * Commits. It throws only if the commit has failed or is in doubt.
   *
   * @param lastStep runs after the application's before-commit callbacks and the ORM's flush. If it
   *     returns false, the transaction rolls back instead.
   */
  void commitIf(Callable<Boolean> lastStep);

  /** Rolls back, unless the transaction has ended. It never throws. */
  @Override
  void close();
}
