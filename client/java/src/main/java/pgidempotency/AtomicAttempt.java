package pgidempotency;

import java.util.Map;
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
  private boolean isWatchingWrites;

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

  private Reply open(Reply.Claim previous) throws Failure {
    try {
      for (int tries = 0; tries <= Attempt.TRIES; tries++) {
        close();
        transaction = begin.get();
        transaction.onException(this::watchWrites);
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

  /**
   * Whether the handler has met an error that a retry may not meet, even if it has caught it.
   *
   * @throws Failure if the connection is lost, so that no final error is sent unstored
   */
  boolean hasFailedTemporarily() throws Failure {
    try {
      store.on(transaction.connection()).ping();
    } catch (Failure aborted) {
      // Hikari calls a lost connection closed. Tomcat's pool passes on the driver's error instead.
      if (transaction.isDisconnected() || aborted.isLostReply()) {
        throw Failure.ofLostConnection(aborted);
      }
      if (Failure.behind(aborted.getCause()).isTemporary()) {
        return true;
      }
    }
    Throwable exception = transaction.exception();
    return transaction.hasConflict()
        || (exception != null && Failure.behind(exception).isTemporary());
  }

  private void watchWrites() {
    try {
      store.on(transaction.connection()).setSavepoint();
      isWatchingWrites = true;
    } catch (Failure aborted) { // so any further statement throws
      isWatchingWrites = false;
    }
  }

  /** Whether the rollback will undo something that was written after the handler's exception. */
  boolean hasWrittenSinceException() throws Failure {
    return transaction.hasWorkSinceException()
        || (isWatchingWrites && store.on(transaction.connection()).hasWrittenSinceSavepoint());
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
    Map<String, Object> members = outcome.members();
    members.remove("incomplete");
    members.put("undone", outcome.status() >= 400);
    members.put("has_effect", hadCallbacks || transaction.wasSuspended());
    closed = store.on(transaction.connection()).close(claim, members, outcome.body());
    return closed.says("commit");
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
