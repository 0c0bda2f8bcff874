package pgidempotency.spring;

import java.sql.Connection;
import java.sql.SQLException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.support.TransactionSynchronization;
import pgidempotency.internal.Mark;

/** Adds the mark to Spring's transaction when that commits, and reports what has become of it. */
final class MarkAtCommit implements TransactionSynchronization {
  private static final int PING_SECONDS = 5;

  private final Mark mark;
  private final Connection connection;
  private final JdbcTemplate jdbc;
  private boolean isAdded;

  MarkAtCommit(Mark mark, Connection connection, JdbcTemplate jdbc) {
    this.mark = mark;
    this.connection = connection;
    this.jdbc = jdbc;
  }

  /** Also fails after a caught SQL error, whereas the driver would report COMMIT as a success. */
  @Override
  public void beforeCommit(boolean isReadOnly) {
    // The template translates an error, so a conflict reaches the same handlers as without a key.
    jdbc.execute((Connection _) -> {
      mark.addTo(connection);
      return null;
    });
    isAdded = true;
  }

  /** After a lost reply to COMMIT, JPA reports a rollback, so this asks the connection too. */
  @Override
  public void afterCompletion(int status) {
    if (status == STATUS_COMMITTED) {
      mark.noteCommit();
    } else if (isAdded && isDisconnected()) {
      mark.noteCommitInDoubt();
    }
  }

  private boolean isDisconnected() {
    try {
      return !connection.isValid(PING_SECONDS); // Tomcat's pool never calls a connection closed
    } catch (SQLException _) {
      return true;
    }
  }
}
