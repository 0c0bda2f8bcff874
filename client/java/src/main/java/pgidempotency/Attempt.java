package pgidempotency;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.locks.LockSupport;
import pgidempotency.Event.Kind;

/** One request's hold on its key, from the claim to the close, through failures of PostgreSQL. */
final class Attempt {
  private static final int TRIES = 4;
  private static final Duration PAUSE_WHILE_WAITING = Duration.ofMillis(100);
  private static final Map<String, Object> FREE_KEY = Map.of("status", 503, "temporary", true);

  private final Store store;
  private final Secrets secrets;
  private final Background background;
  private final Waiting waiting;
  private final Events events;
  private final Map<String, Object> request = new HashMap<>(); // for idempotency_open
  private Sealing sealing;
  private Waiting.Key ownKey;
  private Reply.Claim claim;
  private TransactionMark mark; // null if the claim has marked the key
  private boolean mayHoldKey; // without a handler that will close it
  private boolean closesLate; // the response has not waited for the close

  Attempt(Store store, Secrets secrets, Background background, Waiting waiting, Events events) {
    this.store = store;
    this.secrets = secrets;
    this.background = background;
    this.waiting = waiting;
    this.events = events;
  }

  /** Claims the key, and says "run". Any other reply is the response to the request. */
  Reply claim(Opening opening, boolean marksFirst) {
    sealing = new Sealing(secrets, store, events, opening);
    ownKey = opening.waitingKey();
    request.putAll(opening.members());
    // Each open has the same attempt, so it takes back a claim whose reply was lost.
    request.put("attempt", UUID.randomUUID().toString());
    request.put("mark_first", marksFirst);
    try {
      Reply reply = openAndWait();
      if (!reply.says("run")) {
        mayHoldKey &= reply.isInProgress(); // our own lost transaction can be the other attempt
        events.replayedOrRefused(reply);
        return reply;
      }
      mayHoldKey = false;
      mark = marksFirst ? null : new TransactionMark(store, claim);
      waiting.started(ownKey, this);
      events.report(Kind.STARTED, 0, "");
      return reply;
    } catch (Failure failure) {
      Reply problem = Reply.problem(failure);
      events.claimFailed(problem.status(), failure);
      return problem;
    } finally {
      if (mayHoldKey) {
        background.keepTrying(this::free, () -> {});
      }
    }
  }

  /** The mark that the handler's transaction has to commit, unless the claim has marked first. */
  Optional<TransactionMark> mark() {
    return Optional.ofNullable(mark);
  }

  private boolean isMarked() {
    return mark == null || mark.hasCommitted();
  }

  private boolean hasCommitted() {
    return isMarked() || mark.hasCommittedWithoutWrite();
  }

  private Reply openAndWait() throws Failure {
    long start = System.nanoTime();
    try (Waiting.Retry retry = waiting.retryOf(ownKey)) {
      Reply reply = repeating(this::open);
      Duration limit = retry.mayWaitAfter(reply) ? repeating(store::waitLimit) : Duration.ZERO;
      while (System.nanoTime() - start < limit.toNanos()) {
        LockSupport.parkNanos(PAUSE_WHILE_WAITING.toNanos());
        reply = repeating(this::open);
        if (!retry.mayWaitAfter(reply)) {
          break;
        }
      }
      return reply;
    }
  }

  private Reply open() throws Failure {
    try {
      for (int tries = 0; tries <= TRIES; tries++) {
        Reply reply = sealing.open(request);
        if (reply.says("run")) {
          claim = reply.claim();
          mayHoldKey = true;
        }
        if (!reply.says("commit_and_again")) { // which comes once, for a new user
          return reply;
        }
      }
      return Reply.UNAVAILABLE;
    } catch (Failure failure) {
      mayHoldKey |= failure.isLostReply();
      throw failure;
    }
  }

  /** Frees a key whose handler has not run, and returns whether that is done. */
  private boolean free() throws Failure {
    if (claim == null) {
      Reply reply = open();
      if (!reply.says("run")) {
        return !reply.isInProgress();
      }
    }
    store.close(claim, FREE_KEY, null);
    return true;
  }

  /** Ends the attempt. If PostgreSQL is away, the reply changes nothing, and this keeps trying. */
  Reply close(Outcome plain) {
    Outcome outcome = sealing.seal(plain);
    if (hasCommitted() && outcome.hasFailed() && !outcome.isTemporary()) {
      events.unknownOutcome(outcome.status(), claim);
    }
    try {
      Reply reply = repeating(() -> closeOnce(outcome));
      return reply.says("stored") ? Reply.stored(plain) : reply;
    } catch (Failure failure) {
      events.closeFailed(failure);
      closesLate = true;
      background.keepTrying(() -> closeOnce(outcome) != null, () -> giveUp(outcome));
      return Reply.UNCHANGED;
    } finally {
      waiting.ended(ownKey, this);
    }
  }

  /** A key without a mark is no open case, because a retry will take it over. */
  private void giveUp(Outcome outcome) {
    if (isMarked() || mark.isInDoubt()) {
      events.unknownOutcome(outcome.status(), claim);
    }
  }

  /** Ends the attempt after its response has been sent. */
  void closeLate(Outcome outcome) {
    closesLate = true;
    close(outcome);
  }

  private Reply closeOnce(Outcome outcome) throws Failure {
    Reply reply = store.close(claim, membersOfClose(outcome), outcome.body());
    reportClose(outcome, reply);
    if (isMarked() && reply.says("watch")) {
      events.lostKey(sentStatus(outcome, reply), claim);
    }
    if (!isMarked() && mark.isInDoubt() && reply.says("send")) { // close has found the mark
      events.unknownOutcome(outcome.status(), claim);
    }
    return reply;
  }

  private void reportClose(Outcome outcome, Reply reply) {
    if (!reply.says("watch") || reply.status() == 0) {
      events.report(reply.says("stored") ? Kind.STORED : Kind.NOT_STORED, outcome.status(), "");
      return;
    }
    // The key has lost its mark, so a crash of PostgreSQL may have lost the handler's writes too.
    if (reply.code().equals(Reply.OUTCOME_UNKNOWN)) {
      events.unknownOutcome(sentStatus(outcome, reply), claim);
    }
    if (!closesLate) {
      events.replayedOrRefused(reply);
    }
  }

  /** The handler's status, unless the close has come in time to replace it. */
  private int sentStatus(Outcome outcome, Reply reply) {
    return closesLate || reply.status() == 0 ? outcome.status() : reply.status();
  }

  private Map<String, Object> membersOfClose(Outcome outcome) {
    Map<String, Object> members = outcome.members();
    if (isMarked()) {
      members.put("marked", true);
    } else if (mark.isInDoubt()) {
      // The response cannot be trusted. After a 500, the retry runs only if there is no mark.
      members.putAll(Map.of("status", 500, "temporary", false));
    } else if (outcome.hasFailed() && mark.hasCommittedWithoutWrite()) {
      members.put("has_effect", true); // the retry must not repeat a write that we have not seen
    } else if (outcome.hasFailed() || mark.reportsTemporaryError(outcome.status())) {
      members.putAll(FREE_KEY);
    }
    return members;
  }

  /** Tries again after a conflict or a lost connection. */
  private <T> T repeating(Store.Call<T> call) throws Failure {
    for (int tries = 1; ; tries++) {
      try {
        return call.run();
      } catch (Failure failure) {
        if (tries == TRIES || !failure.isWorthRepeating()) {
          throw failure;
        }
        events.report(failure.isLostReply() ? Kind.IN_DOUBT : Kind.RETRIED, 0, "");
        LockSupport.parkNanos(Duration.ofMillis(15L << tries).toNanos());
      }
    }
  }
}
