package pgidempotency;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.locks.LockSupport;
import pgidempotency.Event.Kind;

/** One request's hold on its key, from the claim to the close, through failures of PostgreSQL. */
final class Attempt {
  static final int TRIES = 4;
  private static final Duration PAUSE_WHILE_WAITING = Duration.ofMillis(100);

  private final Store store;
  private final Background background;
  private final Waiting waiting;
  private final Events events;
  private final Map<String, Object> request = new HashMap<>(); // for idempotency_open
  private Waiting.Key ownKey;
  private Reply.Claim claim;
  private boolean mayHoldKey; // without a handler that will close it
  private boolean closesLate; // the response has not waited for the close

  Attempt(Store store, Background background, Waiting waiting, Events events) {
    this.store = store;
    this.background = background;
    this.waiting = waiting;
    this.events = events;
  }

  /** Claims and marks the key, and says "run". Any other reply is the response to the request. */
  Reply claim(Opening opening) {
    ownKey = opening.waitingKey();
    request.putAll(opening.members());
    // Each open has the same attempt, so it takes back a claim whose reply was lost.
    request.put("attempt", UUID.randomUUID().toString());
    request.put("mark_first", true);
    try {
      Reply reply = openAndWait();
      if (!reply.says("run")) {
        mayHoldKey &= reply.isInProgress(); // our own lost transaction can be the other attempt
        events.replayedOrRefused(reply);
        return reply;
      }
      mayHoldKey = false;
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
      for (int tries = 0; tries < TRIES; tries++) {
        Reply reply = store.open(request);
        if (reply.says("run")) {
          claim = reply.claim();
          mayHoldKey = true;
        }
        if (!reply.says("commit_and_again")) { // which comes once, for a new user
          return reply;
        }
      }
      throw new Failure("idempotency_open keeps saying commit_and_again");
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
    store.close(claim, Map.of("status", 503, "temporary", true), null);
    return true;
  }

  /** Ends the attempt. If PostgreSQL is away, the reply changes nothing, and this keeps trying. */
  Reply close(Outcome outcome) {
    // After a 408 the handler may still write.
    if ((outcome.status() >= 500 || outcome.status() == 408) && !outcome.isTemporary()) {
      events.unknownOutcome(outcome.status(), claim);
    }
    try {
      return repeating(() -> closeOnce(outcome));
    } catch (Failure failure) {
      events.closeFailed(failure);
      closesLate = true;
      background.keepTrying(
          () -> closeOnce(outcome) != null, () -> events.unknownOutcome(outcome.status(), claim));
      return Reply.UNCHANGED;
    } finally {
      waiting.ended(ownKey, this);
    }
  }

  /** Returns the reply that a close would get, so that a response and its replays are equal. */
  Reply previewClose(Outcome outcome) {
    try {
      return store.closeAndRollBack(claim, asMarked(outcome), outcome.body());
    } catch (Failure failure) { // the real close reports a failure that lasts
      return Reply.UNCHANGED;
    }
  }

  /** Ends the attempt after its response has been sent. */
  void closeLate(Outcome outcome) {
    closesLate = true;
    close(outcome);
  }

  private Reply closeOnce(Outcome outcome) throws Failure {
    Reply reply = store.close(claim, asMarked(outcome), outcome.body());
    reportClose(outcome, reply);
    if (reply.says("watch")) {
      events.lostKey(sentStatus(outcome, reply), claim);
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

  private static Map<String, Object> asMarked(Outcome outcome) {
    var members = new HashMap<>(outcome.members());
    members.put("marked", true);
    return members;
  }

  private <T> T repeating(Store.Call<T> call) throws Failure {
    return repeating(events, call);
  }

  /** Tries again after a conflict or a lost connection. */
  static <T> T repeating(Events events, Store.Call<T> call) throws Failure {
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
