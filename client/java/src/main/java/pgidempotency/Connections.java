package pgidempotency;

import java.net.SocketTimeoutException;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Queue;
import javax.sql.DataSource;
import pgidempotency.internal.CopiedPool;

/**
 * Lends a connection with a deadline, and gets rid of connections to a server that has gone silent
 * or read-only. docs/protocol.md has the rules, under "Failovers".
 */
final class Connections {
  private static final int READ_ONLY_DISCARDS_PER_SECOND = 5;
  private static final Duration DEFAULT_TIMEOUT = Duration.ofMinutes(1);

  /** A statement and the reading of its result. */
  interface Work<T> {
    T runOn(Connection connection) throws SQLException;
  }

  /**
   * Why a healthy server may reply late: it can spend keyWait on waiting for a key, and a statement
   * that commits can wait for a synchronous standby for any time.
   */
  record Patience(Duration keyWait, boolean commits) {
    static final Patience READ = new Patience(Duration.ZERO, false);

    /** As in JDBC, timeouts are in milliseconds, and 0 means none. */
    int timeoutGiven(int socketTimeout) {
      if (socketTimeout == 0 && commits) {
        return 0;
      }
      long limit = socketTimeout == 0 ? DEFAULT_TIMEOUT.toMillis() : socketTimeout;
      return (int) Math.min(limit + keyWait.toMillis(), Integer.MAX_VALUE);
    }
  }

  private final DataSource pool;
  private final Log log;
  private final Queue<Long> recentDiscards = new ArrayDeque<>(); // values of System.nanoTime()
  private volatile boolean wasReadOnly;

  Connections(DataSource pool, Log log) {
    this.pool = pool;
    this.log = log;
  }

  /** Runs the work in autocommit. */
  <T> T use(Patience patience, Work<T> work) throws Failure {
    boolean hasConnected = false;
    try (Connection connection = pool.getConnection()) {
      hasConnected = true;
      T result =
          useOrDiscard(
              connection,
              patience,
              own -> {
                own.setAutoCommit(true);
                return work.runOn(own);
              });
      if (wasReadOnly && patience.commits()) {
        finishSwitchover();
      }
      return result;
    } catch (Failure failure) {
      if (failure.isReadOnly()) {
        wasReadOnly = true;
      }
      throw failure;
    } catch (SQLException error) {
      throw new Failure(error, hasConnected);
    } catch (RuntimeException error) { // some pools report a failed start in this way
      throw new Failure(new SQLException(error), hasConnected);
    }
  }

  /**
   * We can write again, but the application's sessions are probably still read-only, so each
   * handler would fail under a marked key. Any earlier, their replacements could be read-only too.
   */
  private synchronized void finishSwitchover() {
    if (wasReadOnly && pool instanceof CopiedPool copy) {
      copy.renewOriginal();
    }
    wasReadOnly = false;
  }

  /** Runs the work in the caller's transaction, which may be read-only on a healthy server. */
  <T> T borrow(Connection transaction, Patience patience, Work<T> work) throws Failure {
    try {
      return runWithDeadline(transaction, patience, work);
    } catch (SQLException error) {
      throw new Failure(error, true);
    }
  }

  private <T> T useOrDiscard(Connection connection, Patience patience, Work<T> work)
      throws Failure {
    try {
      return runWithDeadline(connection, patience, work);
    } catch (SQLException error) {
      throw discardIfUseless(connection, error);
    }
  }

  private static <T> T runWithDeadline(Connection connection, Patience patience, Work<T> work)
      throws SQLException {
    if (connection.isClosed()) { // Hikari would report this without a SQLSTATE
      throw new SQLException("The connection is closed.", "08003");
    }
    int socketTimeout = connection.getNetworkTimeout();
    int timeout = patience.timeoutGiven(socketTimeout);
    if (timeout == socketTimeout) {
      return work.runOn(connection);
    }
    connection.setNetworkTimeout(Runnable::run, timeout);
    try {
      return work.runOn(connection);
    } finally {
      if (!connection.isClosed()) { // not every pool restores the timeout, so it would keep growing
        connection.setNetworkTimeout(Runnable::run, socketTimeout);
      }
    }
  }

  /** The driver has already closed a connection that is lost or has missed its deadline. */
  private Failure discardIfUseless(Connection connection, SQLException error) {
    var failure = new Failure(error, true);
    if (error.getCause() instanceof SocketTimeoutException) {
      log.discardedConnection("PostgreSQL did not reply in time");
    } else if (failure.isLostReply()) {
      log.discardedConnection("it was lost: " + failure.getMessage());
    } else if (failure.isReadOnly() && mayDiscardReadOnly()) {
      log.discardedConnection("its server is read-only");
      try {
        connection.abort(Runnable::run);
        failure.noteDiscardedConnection();
      } catch (SQLException refusal) {
        failure.addSuppressed(refusal);
      }
    }
    return failure;
  }

  /** Prevents a storm of reconnects while new connections are read-only too. */
  private synchronized boolean mayDiscardReadOnly() {
    long now = System.nanoTime();
    recentDiscards.removeIf(time -> now - time >= Duration.ofSeconds(1).toNanos());
    if (recentDiscards.size() == READ_ONLY_DISCARDS_PER_SECOND) {
      return false;
    }
    recentDiscards.add(now);
    return true;
  }
}
