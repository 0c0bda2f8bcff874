package pgidempotency;

import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import pgidempotency.Event.Kind;

/** Tells the application's callback and the log what happens to one request. */
final class Events {
  private final Consumer<Event> callback;
  private final Log log;
  private final String action;
  private final Sender sender; // null if the request is refused because it has no user
  private final AtomicBoolean hasAlerted = new AtomicBoolean();

  Events(Consumer<Event> callback, Log log, String action, Sender sender) {
    this.callback = callback;
    this.log = log;
    this.action = action;
    this.sender = sender;
  }

  void report(Kind kind, int status, String detail) {
    try {
      callback.accept(new Event(kind, action, status, detail));
    } catch (RuntimeException error) {
      log.failure(action, "the callback onEvent has failed", error);
    }
  }

  /** Reports a response that comes in place of the handler's. */
  void replayedOrRefused(Reply reply) {
    if (reply.isReplay()) {
      report(Kind.REPLAYED, reply.status(), "");
    } else {
      report(reply.status() < 500 ? Kind.REFUSED : Kind.FAILED, reply.status(), reply.code());
    }
  }

  void claimFailed(int status, Failure failure) {
    log.failure(action, "the idempotency key could not be claimed", failure);
    report(Kind.FAILED, status, failure.getMessage());
  }

  void transactionFailed(int status, Failure failure) {
    log.failure(action, "the transaction has failed", failure);
    if (!hasAlerted.get()) {
      report(Kind.FAILED, status, failure.getMessage());
    }
  }

  void closeFailed(Failure failure) {
    log.failure(action, "the idempotency key could not be closed yet", failure);
  }

  void unknownOutcome(int status, Reply.Claim claim) {
    if (!hasAlerted.getAndSet(true)) {
      log.unknownOutcome(action, claim, sender);
      report(Kind.FAILED, status, Reply.OUTCOME_UNKNOWN);
    }
  }

  /** Does nothing if the outcome has been reported as unknown. */
  void lostKey(int status, Reply.Claim claim) {
    if (!hasAlerted.getAndSet(true)) {
      log.lostKey(action, claim, sender);
      report(Kind.FAILED, status, "lost_key");
    }
  }

  void unknownLabel(String label) {
    log.unknownLabel(label);
  }

  void unreadableRow() {
    log.unreadableRow(action);
  }

  void droppedCookie(String cookie) {
    log.droppedCookie(action, cookie);
  }

  void responseNotKept(String reason) {
    log.responseNotKept(action, reason);
  }
}
