package pgidempotency;

import java.net.SocketTimeoutException;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.util.ArrayList;
import java.util.List;

/** A failed SQL call. Its message is one line, without the values that a detail can have. */
final class Failure extends Exception {
  private static final long serialVersionUID = 1;
  private static final String NO_CONNECTION = "08001";

  private final String sqlstate;
  private boolean hasDiscardedConnection;

  Failure(String message) {
    super(message);
    sqlstate = "";
  }

  Failure(SQLException cause, boolean hasConnected) {
    super(String.valueOf(cause.getMessage()).split("\\R", 2)[0], cause);
    sqlstate = hasConnected ? String.valueOf(cause.getSQLState()) : NO_CONNECTION;
  }

  /** Finds the SQL error that a framework has wrapped. If there is none, the SQLSTATE is empty. */
  static Failure behind(Throwable exception) {
    for (Throwable cause : causesOf(exception)) {
      if (cause instanceof Failure failure) {
        return failure;
      }
      if (cause instanceof SQLTransientConnectionException poolTimeout) {
        return new Failure(poolTimeout, false);
      }
      // In an aborted transaction (25P02), the driver gives the first error as the cause.
      if (cause instanceof SQLException error
          && error.getSQLState() != null
          && !error.getSQLState().equals("25P02")) {
        return new Failure(error, true);
      }
    }
    return new Failure(new SQLException(exception.getMessage(), "", exception), true);
  }

  static List<Throwable> causesOf(Throwable exception) {
    var causes = new ArrayList<Throwable>();
    for (var cause = exception;
        cause != null && !causes.contains(cause);
        cause = cause.getCause()) {
      causes.add(cause);
    }
    return causes;
  }

  /** Notes that the read-only connection is gone, so the next try gets another. */
  void noteDiscardedConnection() {
    hasDiscardedConnection = true;
  }

  boolean is(String sqlstates) {
    return sqlstate.matches(sqlstates);
  }

  boolean isReadOnly() {
    return is("25006");
  }

  /** Whether the statement may have committed all the same. */
  boolean isLostReply() {
    return is("08...|57P0[1-5]") && !is(NO_CONNECTION);
  }

  /** Whether another try can help at once. For a connection, the pool has waited already. */
  boolean isWorthRepeating() {
    return isLostReply() || hasDiscardedConnection || is("40001|40P01|55P03");
  }

  /** Whether a later request can succeed although nobody has changed anything. */
  boolean isTemporary() {
    return isWorthRepeating() || is("(08|53|57)...|25P0[34]|25006|IK001");
  }

  /** Whether the cause is a lock, a time limit, or a full server or pool, and not an outage. */
  boolean isBusy() {
    if (!(getCause() instanceof SQLException error)) {
      return false;
    }
    // If Hikari cannot connect, its timeout has the driver's error as the cause.
    boolean isPoolFull =
        error instanceof SQLTransientConnectionException && error.getCause() == null;
    boolean isLate = isLostReply() && error.getCause() instanceof SocketTimeoutException;
    return isPoolFull || isLate || String.valueOf(error.getSQLState()).matches("55P03|57014|53300");
  }
}
