package pgidempotency;

import java.sql.SQLException;
import java.util.Map;
import java.util.Optional;
import java.util.function.Supplier;
import pgidempotency.internal.Transaction;

/** One request's hold on its key inside the handler's transaction, from BEGIN to COMMIT. */
final class AtomicAttempt implements AutoCloseable {
  private final Store store;
  private final Events events;
  private final Supplier<Transaction> begin;
  private final Opening opening;
  private Transaction transaction;
  private Reply.Claim claim;
  private Reply closed;
  private boolean hadCallbacks;
  private boolean hasRestarted;
  private boolean hasUndoneSuccess;
  private boolean restartedAfterTemporaryError;
  private Reply replyToRestart;
  private Failure failureOfRestart;

  AtomicAttempt(Store store, Events events, Supplier<Transaction> begin, Opening opening) {
    this.store = store;
    this.events = events;
    this.begin = begin;
    this.opening = opening;
  }

  /** Claims the key in a new transaction, and says "run". Any other reply is the response. */
  Reply claim() throws Failure {
    return Attempt.repeating(events, () -> open(null));
  }

  Transaction transaction() {
    return transaction;
  }

  /**
   * Without a key, Spring has rolled back before a retry, a fallback or an exception handler runs.
   * So we roll back too, and claim the key again for whatever they write.
   */
  private void restart() {
    Transaction failed = transaction;
    hasRestarted = true;
    hasUndoneSuccess |= failed.hasReturned();
    restartedAfterTemporaryError = hasTemporaryError();
    if (failed.wasSuspended()) {
      events.leftTransaction();
    }
    try {
      if (failed.isDisconnected()) { // during an outage, a new claim would only delay the 503
        throw new Failure(new SQLException("The connection was lost.", "08006"), true);
      }
      replyToRestart = claim();
      if (replyToRestart.says("run")) {
        return;
      }
    } catch (Failure failure) {
      failureOfRestart = failure;
    }
    // We cannot stop a fallback from running, and its writes would now commit without the key.
    close();
    transaction = failed;
    failed.blockWrites();
  }

  /** Returns the response if another process has taken the key during a restart. */
  Optional<Reply> lostKey() throws Failure {
    if (failureOfRestart != null) {
      throw failureOfRestart;
    }
    return Optional.ofNullable(replyToRestart).filter(reply -> !reply.says("run"));
  }

  private Reply open(Reply.Claim previous) throws Failure {
    try {
      for (int tries = 0; tries <= Attempt.TRIES; tries++) {
        close();
        transaction = begin.get();
        transaction.onException(this::restart);
        Reply reply = store.on(transaction.connection()).open(opening.members(), previous);
        if (!reply.says("commit_and_again")) { // which comes once, for a new user
          claim = reply.claim();
          return reply;
        }
        transaction.commitIf(() -> true);
      }
      return Reply.UNAVAILABLE;
    } catch (RuntimeException error) {
      throw Failure.behind(error);
    }
  }

  /** Whether the handler has met an error that a retry may not meet, even if it has caught it. */
  boolean hasFailedTemporarily() {
    return restartedAfterTemporaryError || hasTemporaryError();
  }

  private boolean hasTemporaryError() {
    if (transaction.hasConflict()) {
      return true;
    }
    if (transaction.exception() != null && Failure.behind(transaction.exception()).isTemporary()) {
      return true;
    }
    try {
      store.on(transaction.connection()).ping();
      return false;
    } catch (Failure aborted) {
      return Failure.behind(aborted.getCause()).isTemporary();
    }
  }

  /** JPA has no savepoints, so this rolls everything back, and claims the key again. */
  Reply storeError(Outcome outcome) throws Failure {
    Reply reply = claim();
    return reply.says("run") ? commit(outcome) : reply;
  }

  /** Stores the response and commits, unless idempotency_close says that there is no need. */
  Reply commit(Outcome outcome) throws Failure {
    try {
      transaction.commitIf(() -> closeKey(outcome));
      return closed;
    } catch (RuntimeException error) {
      Failure failure = Failure.behind(error);
      if (closed == null || !closed.says("commit") || failure.isRejection()) {
        throw failure;
      }
      return resolveDoubt(failure);
    }
  }

  private boolean closeKey(Outcome outcome) throws Failure {
    hadCallbacks = transaction.hasCallbacks();
    if (outcome.status() < 400 && hasUndoneSuccess) {
      throw new Failure("A second call of a handler has failed, which has undone the first call.");
    }
    if (outcome.status() < 400 && onlyReportsException(outcome)) {
      closed = Reply.UNCHANGED;
      return false;
    }
    Map<String, Object> members = outcome.members();
    members.remove("incomplete");
    members.put("undone", outcome.status() >= 400);
    members.put("has_effect", hadCallbacks || transaction.wasSuspended());
    closed = store.on(transaction.connection()).close(claim, members, outcome.body());
    return closed.says("commit");
  }

  /**
   * Some applications report an exception with a 200, a page or a redirect, and the retry has to
   * run. A fallback differs in that it writes, or says that it has accepted the work.
   */
  private boolean onlyReportsException(Outcome outcome) throws Failure {
    return hasRestarted
        && !outcome.confirmsWork()
        && !transaction.hasReturned()
        && !hadCallbacks
        && !store.on(transaction.connection()).mayHaveWritten();
  }

  /** Asks on another connection whether a COMMIT without a reply has succeeded. */
  private Reply resolveDoubt(Failure failure) throws Failure {
    events.commitInDoubt(failure);
    Reply.Claim previous = claim;
    Reply reply = Attempt.repeating(events, () -> open(previous));
    if (reply.says("run")) {
      throw failure;
    }
    if (!reply.says("committed")) {
      return reply;
    }
    if (hadCallbacks) {
      events.missedCallbacks(previous);
    }
    return closed;
  }

  /** Rolls back whatever has not been committed. */
  @Override
  public void close() {
    if (transaction != null) {
      transaction.close();
      transaction = null;
    }
  }
}
