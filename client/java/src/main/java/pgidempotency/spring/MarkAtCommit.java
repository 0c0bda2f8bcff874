package pgidempotency.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.List;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;
import pgidempotency.internal.Mark;

/**
 * Adds the mark to Spring's transaction when that commits, and reports what has become of it. A
 * transaction without a write does not mark, so that a rejected form can be corrected.
 */
final class MarkAtCommit implements TransactionSynchronization {
  private static final int PING_SECONDS = 5;
  private static final boolean HAS_HIBERNATE =
      has("org.hibernate.Session") && has("org.springframework.orm.jpa.EntityManagerHolder");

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
    if (add(OutsideWork.exists())) {
      return;
    }
    // Nothing is written yet, but an ORM can still write.
    List<Object> resources =
        TransactionSynchronizationManager.getResourceMap().values().stream()
            .filter(resource -> !(resource instanceof ConnectionHolder))
            .toList();
    if (resources.isEmpty()) {
      forbidWrites();
    } else if (!resources.stream().anyMatch(this::asksAgainAfterFlush)) {
      add(true);
    }
  }

  private boolean asksAgainAfterFlush(Object resource) {
    return HAS_HIBERNATE
        && HibernateCommit.runBefore(resource, connection, this::addOrForbidWrites);
  }

  private void addOrForbidWrites() {
    if (!add(false)) {
      forbidWrites();
    }
  }

  /** The template translates an error, so a conflict reaches the same handlers as without a key. */
  private boolean add(boolean always) {
    isAdded = jdbc.execute((Connection _) -> mark.addTo(connection, always));
    return isAdded;
  }

  /** We know of nothing that writes later. If something does, it must not commit without a mark. */
  private void forbidWrites() {
    jdbc.execute((Statement statement) -> statement.execute("SET TRANSACTION READ ONLY"));
  }

  /** After a lost reply to COMMIT, JPA reports a rollback, so this asks the connection too. */
  @Override
  public void afterCompletion(int status) {
    if (isAdded && status == STATUS_COMMITTED) {
      mark.noteCommit();
    } else if (status == STATUS_COMMITTED) {
      mark.noteCommitWithoutWrite();
    } else if (isAdded && isDisconnected()) {
      mark.noteCommitInDoubt();
    }
  }

  private static boolean has(String className) {
    return ClassUtils.isPresent(className, MarkAtCommit.class.getClassLoader());
  }

  private boolean isDisconnected() {
    try {
      return !connection.isValid(PING_SECONDS); // Tomcat's pool never calls a connection closed
    } catch (SQLException _) {
      return true;
    }
  }
}
