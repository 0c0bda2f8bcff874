package pgidempotency;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Optional;
import pgidempotency.internal.Mark;

/** Marks a key in the handler's transaction, and remembers how that transaction has ended. */
final class TransactionMark implements Mark {
  private final Store store;
  private final Reply.Claim claim;
  private boolean hasCommitted;
  private boolean hasCommittedWithoutWrite;
  private boolean isInDoubt;
  private boolean hasConflict;
  private Failure temporaryFailure;

  TransactionMark(Store store, Reply.Claim claim) {
    this.store = store;
    this.claim = claim;
  }

  @Override
  public boolean addTo(Connection transaction, boolean always) throws SQLException {
    try {
      Store.Marking marking = store.tryToMarkIn(transaction, claim, always);
      if (marking == Store.Marking.IMPOSSIBLE) {
        markSeparately();
      }
      return marking != Store.Marking.NO_WRITE;
    } catch (Failure failure) {
      SQLException error =
          failure.getCause() instanceof SQLException cause ? cause : new SQLException(failure);
      noteException(error, false);
      throw error;
    }
  }

  /** Works if the handler has another role or database, but not if the key has been taken over. */
  private void markSeparately() throws Failure {
    try {
      store.mark(claim);
      hasCommitted = true;
    } catch (Failure failure) {
      if (failure.is("55P03")) { // which is not temporary, because a retry would lock it again
        throw new Failure("The key is locked, probably because the handler has deleted its user.");
      }
      throw failure;
    }
  }

  @Override
  public void noteCommit() {
    hasCommitted = true;
  }

  @Override
  public void noteCommitWithoutWrite() {
    hasCommittedWithoutWrite = true;
  }

  @Override
  public void noteCommitInDoubt() {
    isInDoubt = true;
    noteIfTemporary(new Failure(new SQLException("The connection was lost.", "08006"), true));
  }

  @Override
  public void noteRollback(Connection transaction) {
    try {
      store.on(transaction).ping();
    } catch (Failure aborted) {
      noteIfTemporary(Failure.behind(aborted.getCause()));
    }
  }

  @Override
  public void noteException(Throwable exception, boolean isConflict) {
    hasConflict |= isConflict;
    noteIfTemporary(Failure.behind(exception));
  }

  @Override
  public void forgetErrors() {
    hasConflict = false;
    temporaryFailure = null;
  }

  private void noteIfTemporary(Failure failure) {
    if (temporaryFailure == null && failure.isTemporary()) {
      temporaryFailure = failure;
    }
  }

  boolean hasCommitted() {
    return hasCommitted;
  }

  /** Such a method can have written to a foreign table, or on another connection. */
  boolean hasCommittedWithoutWrite() {
    return hasCommittedWithoutWrite && !hasCommitted;
  }

  boolean isInDoubt() {
    return isInDoubt && !hasCommitted;
  }

  /** The error that has kept the handler from committing, if a later request may not meet it. */
  Optional<Failure> temporaryFailure() {
    return hasCommitted ? Optional.empty() : Optional.ofNullable(temporaryFailure);
  }

  /**
   * Whether a response reports a temporary error, as an exception handler may do even with a 200. A
   * 201 or 202, in contrast, says that it has written something, which a retry must not repeat.
   */
  boolean reportsTemporaryError(int status) {
    return (hasConflict || temporaryFailure != null) && (status == 200 || status >= 300);
  }
}
