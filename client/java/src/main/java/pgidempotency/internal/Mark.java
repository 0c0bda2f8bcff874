package pgidempotency.internal;

import java.sql.Connection;
import java.sql.SQLException;

/**
 * Lets a handler's own transaction commit the mark of its key, which keeps retries from running. It
 * is an attribute of the request while the handler runs.
 */
public interface Mark {
  /** The name of the attribute. */
  String ATTRIBUTE = Mark.class.getName();

  /**
   * Marks the key.
   *
   * @param transaction the connection of a transaction that is about to commit
   * @param always whether to mark even if the transaction has not written
   * @return false if the key is not marked, because the transaction has not written
   * @throws SQLException if the transaction must not commit, as after a retry has taken over
   */
  boolean addTo(Connection transaction, boolean always) throws SQLException;

  /** Says that the transaction with the mark has committed. */
  void noteCommit();

  /** Says that the transaction has committed without the mark, because we saw no write in it. */
  void noteCommitWithoutWrite();

  /** Says that the transaction with the mark may have committed, but PostgreSQL did not reply. */
  void noteCommitInDoubt();

  /**
   * Looks for an error that the handler has caught, which a retry may not meet.
   *
   * @param transaction the connection of a transaction that is about to roll back
   */
  void noteRollback(Connection transaction);

  /**
   * Says that the handler or its commit has thrown.
   *
   * @param exception may have a temporary error of the database among its causes
   * @param isConflict whether the framework calls it a conflict, like a failed optimistic lock
   */
  void noteException(Throwable exception, boolean isConflict);

  /** Says that earlier errors do not count, because advice retries or has returned a success. */
  void forgetErrors();
}
