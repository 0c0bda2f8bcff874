package pgidempotency;

import jakarta.servlet.AsyncContext;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.IOException;
import java.util.List;
import java.util.function.Supplier;
import pgidempotency.Event.Kind;
import pgidempotency.internal.Transaction;
import pgidempotency.internal.Warning;

/**
 * Runs a handler in one transaction with its key and its response. It never runs the handler twice,
 * because a failure commits nothing, and so the client can retry.
 */
final class AtomicExchange {
  private static final Turns TURNS = new Turns();

  private final Store store;
  private final Events events;
  private final Rules rules;
  private final HttpServletRequest request;
  private final HeldResponse response;

  AtomicExchange(
      Store store, Events events, Rules rules, HttpServletRequest request, HeldResponse response) {
    this.store = store;
    this.events = events;
    this.rules = rules;
    this.request = request;
    this.response = response;
  }

  /** Returns the reply to send. By then, the connection is back in its pool. */
  Reply serve(Opening opening, Supplier<Transaction> begin, FilterChain chain)
      throws IOException, ServletException {
    response.forbidRelease(true);
    try {
      if (!TURNS.take(opening.waitingKey(), store::keyWait)) {
        return replayOrRefusal(Reply.inProgress(store.errorUrl()));
      }
      try (var attempt = new AtomicAttempt(store, events, begin, opening)) {
        return claimAndRun(attempt, chain);
      } finally {
        TURNS.end(opening.waitingKey());
      }
    } catch (Failure failure) {
      Reply problem = Reply.problem(failure);
      events.transactionFailed(problem.status(), failure);
      discardResponse();
      return problem;
    } finally {
      response.forbidRelease(false);
    }
  }

  private Reply claimAndRun(AtomicAttempt attempt, FilterChain chain)
      throws Failure, IOException, ServletException {
    Reply opened = attempt.claim();
    if (!opened.says("run")) {
      return replayOrRefusal(opened);
    }
    DerivedKey.attach(request, opened.claim());
    events.report(Kind.STARTED, 0, "");
    run(attempt.transaction(), chain);

    Reply closed = end(attempt);
    if (!closed.says("commit") && closed.status() != 0) {
      discardResponse();
      return replayOrRefusal(closed);
    }
    events.report(closed.says("commit") ? Kind.STORED : Kind.NOT_STORED, response.getStatus(), "");
    if (closed.says("commit") && !rules.isSecret()) {
      response.newCookies().forEach(events::droppedCookie);
    }
    return closed;
  }

  private void run(Transaction transaction, FilterChain chain)
      throws Failure, IOException, ServletException {
    try {
      chain.doFilter(
          new SynchronousRequest(new LastingUploads(request)), new HeldRedirect(response));
    } catch (IOException | ServletException | RuntimeException exception) {
      Failure failure = Failure.behind(exception);
      if (failure.isTemporary()) {
        throw failure;
      }
      if (transaction.isDisconnected()) {
        throw Failure.ofLostConnection(exception);
      }
      if (Failure.causesOf(exception).stream().noneMatch(Form.Malformed.class::isInstance)) {
        events.report(Kind.NOT_STORED, 500, "");
        throw exception; // an earlier filter or the container makes the response
      }
      response.sendError(400); // as the container does for a form that it cannot parse
    } finally {
      if (transaction.wasSuspended()) {
        events.warn(transaction.handler(), Warning.OUTSIDE_WORK);
      }
    }
    if (response.isTruncated()) {
      throw new Failure(HeldBody.CANNOT_HOLD);
    }
  }

  private Reply end(AtomicAttempt attempt) throws Failure {
    Outcome outcome =
        rules.outcomeOf(response.getStatus(), response.headersToStore(), response.body());
    if (outcome.status() >= 500 || outcome.isTemporary()) {
      return Reply.UNCHANGED;
    }
    if (outcome.status() >= 400) {
      return attempt.hasFailedTemporarily() ? Reply.UNCHANGED : attempt.storeError(outcome);
    }
    if (attempt.transaction().exception() != null) {
      return endAfterException(attempt, outcome.status());
    }
    List<String> changes = attempt.transaction().unintendedChanges();
    if (!changes.isEmpty()) {
      throw new Failure(
          "An entity was changed after the handler had returned, which only a request with a key"
              + " would save: "
              + String.join(", ", changes)
              + ". Change a copy for the response, or save it through a repository. If a getter"
              + " assigns a default, return the default without assigning it.");
    }
    for (Warning warning : attempt.transaction().warningsOfSuccess()) {
      events.warn(attempt.transaction().handler(), warning);
    }
    return attempt.commit(outcome);
  }

  /**
   * The transaction cannot commit. A new one is no remedy, because it would lack a tenant that an
   * interceptor has set, and so reach the rows of other tenants.
   */
  private Reply endAfterException(AtomicAttempt attempt, int status) throws Failure {
    // An exception handler's 200 or redirect usually reports the error, and may have logged it.
    boolean isSuccess = attempt.transaction().hasFallenBack() || (status > 200 && status < 300);
    if (isSuccess && attempt.hasWrittenSinceException()) {
      throw new Failure(
          "A fallback has written after the handler's exception, but with a key that transaction"
              + " is rolled back. Fall back inside the handler, before anything has failed in the"
              + " transaction, or remove @IdempotentTransaction from this route.");
    }
    events.warn(attempt.transaction().handler(), Warning.SUCCESS_AFTER_EXCEPTION);
    return Reply.UNCHANGED;
  }

  private Reply replayOrRefusal(Reply reply) {
    events.replayedOrRefused(reply);
    return reply;
  }

  private void discardResponse() throws ServletException {
    if (response.isCommitted()) { // only an exception can take sendError() back
      throw new ServletException("The error response could not be stored.");
    }
    response.undoHandler();
  }

  /** The container would send a redirect before the commit. The overloads are from Servlet 6.1. */
  private static final class HeldRedirect extends HttpServletResponseWrapper {
    HeldRedirect(HttpServletResponse response) {
      super(response);
    }

    @Override
    public void sendRedirect(String location) {
      sendRedirect(location, SC_FOUND, true);
    }

    public void sendRedirect(String location, int status) {
      sendRedirect(location, status, true);
    }

    public void sendRedirect(String location, boolean clearsBuffer) {
      sendRedirect(location, SC_FOUND, clearsBuffer);
    }

    public void sendRedirect(String location, int status, boolean clearsBuffer) {
      if (clearsBuffer) {
        resetBuffer();
      }
      setStatus(status);
      setHeader("Location", location);
    }
  }

  /** Another thread could not join the transaction. */
  private static final class SynchronousRequest extends ForwardableRequest {
    SynchronousRequest(HttpServletRequest request) {
      super(request);
    }

    @Override
    public AsyncContext startAsync() {
      throw new IllegalStateException("A handler in one transaction cannot be asynchronous.");
    }

    @Override
    public AsyncContext startAsync(ServletRequest in, ServletResponse out) {
      return startAsync();
    }
  }
}
