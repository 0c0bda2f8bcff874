package pgidempotency;

import jakarta.servlet.AsyncContext;
import jakarta.servlet.AsyncEvent;
import jakarta.servlet.AsyncListener;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import pgidempotency.internal.Framework;
import pgidempotency.internal.Mark;

/** Leads one request with a key: reads it, claims the key, runs the handler, closes, responds. */
final class Exchange {
  static final String KEY_HEADER = "Idempotency-Key";

  private final Options options;
  private final Framework framework;
  private final Events events;
  private final Attempt attempt;
  private final ReadRequest request;
  private final HeldResponse response;
  private final Rules rules;
  private final AtomicBoolean isClosed = new AtomicBoolean();
  private volatile boolean isAsynchronous;

  Exchange(
      Options options,
      Framework framework,
      Events events,
      Attempt attempt,
      HttpServletRequest request,
      HttpServletResponse response) {
    this.options = options;
    this.framework = framework;
    this.events = events;
    this.attempt = attempt;
    this.request = new ReadRequest(request);
    this.response = new HeldResponse(response);
    rules = Rules.of(request, options, framework);
  }

  void serve(Sender sender, String action, FilterChain chain) throws IOException, ServletException {
    try {
      readAndRespond(sender, action, chain);
    } catch (Refusal refusal) {
      events.replayedOrRefused(refusal.problem());
      response.send(refusal.problem(), framework);
    } finally {
      if (!isAsynchronous) {
        request.discardBody();
      }
    }
  }

  /**
   * Sends the whole response now. A Tomcat that is stopping waits only for the filters, and can
   * close the connection before it has sent its buffer. At other times we leave the response open,
   * because earlier filters may add to it.
   */
  void finishResponse() throws IOException {
    if (!isAsynchronous && response.hasLeft()) {
      response.finish();
    }
  }

  private void readAndRespond(Sender sender, String action, FilterChain chain)
      throws IOException, ServletException, Refusal {
    Fingerprint fingerprint;
    try {
      fingerprint = request.read(options.bodyLimit);
    } catch (Refusal | IllegalStateException failure) {
      if (!request.isRejectedUpload() || !framework.parsesUploadFirst(request)) {
        throw failure;
      }
      // Only the application's exception handler will run, so the key stays unused.
      response.release();
      chain.doFilter(request, response);
      return;
    }
    List<String> lines = Collections.list(request.getHeaders(KEY_HEADER));
    String key = lines.isEmpty() ? null : String.join(",", lines);
    var opening = new Opening(sender, key, action, fingerprint.finish(), rules.ttl());
    Reply reply = attempt.claim(opening, !framework.marksInTransaction(request));
    if (reply.says("run")) {
      DerivedKey.attach(request, reply.claim());
      run(chain);
    } else {
      response.send(reply, framework);
    }
  }

  private void run(FilterChain chain) throws IOException, ServletException {
    attempt.mark().ifPresent(mark -> request.setAttribute(Mark.ATTRIBUTE, mark));
    try {
      chain.doFilter(new WatchedRequest(), response);
    } catch (Throwable exception) {
      Optional<Failure> temporary = attempt.mark().flatMap(TransactionMark::temporaryFailure);
      if (temporary.isPresent() && !response.isCommitted() && !response.hasLeft()) {
        askForRetry(temporary.get());
        return;
      }
      if (response.hasLeft()
          || Failure.causesOf(exception).stream().noneMatch(Form.Malformed.class::isInstance)) {
        closeAfter(exception);
        throw exception;
      }
      response.sendError(400); // as the container does for a form that it cannot parse
    } finally {
      request.removeAttribute(Mark.ATTRIBUTE); // a closed key cannot be marked, as by an error page
    }
    if (isAsynchronous) {
      events.responseNotKept("responds asynchronously");
    } else if (response.hasLeft()) {
      events.responseNotKept("sends a stream or a very long response");
      close(response.getStatus(), Map.of(), null);
    } else {
      storeAndSend();
    }
  }

  /** Sends a 503 for an exception that the application has not handled, in place of a 500. */
  private void askForRetry(Failure failure) throws IOException {
    Reply problem = Reply.UNAVAILABLE;
    close(problem.status(), Map.of(), null);
    events.transactionFailed(problem.status(), failure);
    response.undoHandler();
    response.send(problem, framework);
  }

  private void storeAndSend() throws IOException, ServletException {
    Reply reply = closeOrPostpone(response.getStatus(), response.headersToStore(), response.body());
    if (reply.says("stored") && !rules.isSecret()) {
      response.newCookies().forEach(events::droppedCookie);
    }
    if (reply.says("watch") && reply.status() != 0) {
      if (response.isCommitted()) { // only an exception can take sendRedirect() back
        throw new ServletException("The outcome of the request is unknown.");
      }
      response.undoHandler();
    }
    response.send(reply, framework);
  }

  /** A success is stored only when the transaction of an earlier filter, if any, has committed. */
  private Reply closeOrPostpone(int status, Map<String, String> headers, byte[] body) {
    Outcome outcome = rules.outcomeOf(status, headers, body);
    Outcome unknown = new Outcome(500, false, false, Map.of(), null);
    Consumer<Boolean> closeLate =
        hasCommitted -> attempt.closeLate(hasCommitted ? outcome : unknown);
    if (status < 400 && framework.afterOuterTransaction(request, closeLate)) {
      return Reply.stored(outcome);
    }
    return close(status, headers, body);
  }

  private void closeAfter(Throwable exception) {
    int status = 500;
    try {
      status =
          Failure.causesOf(exception).stream()
              .mapToInt(this::statusOf)
              .filter(named -> named >= 400 && named < 500 && !response.hasLeft())
              .findFirst()
              .orElse(500);
    } finally {
      if (status == 500) {
        close(status, Map.of(), null);
      } else if (status == 403 && isDenial(exception)) {
        close(status, ErrorPage.headersForDenial(), new byte[0]);
      } else {
        close(status, ErrorPage.headersFor(null), new byte[0]);
      }
    }
  }

  private int statusOf(Throwable cause) {
    return Math.min(options.statusOfException.applyAsInt(cause), framework.statusOf(cause));
  }

  private boolean isDenial(Throwable exception) {
    return Failure.causesOf(exception).stream().anyMatch(cause -> framework.statusOf(cause) == 403);
  }

  private Reply close(int status, Map<String, String> headers, byte[] body) {
    if (isClosed.getAndSet(true)) { // an exception after startAsync() ends the request twice
      return Reply.UNCHANGED;
    }
    return attempt.close(rules.outcomeOf(status, headers, body));
  }

  /**
   * No filter sees the end of an asynchronous response, such as that of a future. So the response
   * leaves as it would without a key, and only its status is kept for retries.
   */
  private final class WatchedRequest extends ForwardableRequest implements AsyncListener {
    private volatile boolean isCutOff; // by an error, a hang-up or a timeout

    WatchedRequest() {
      super(request);
    }

    @Override
    public AsyncContext startAsync() {
      return startAsync(this, response);
    }

    @Override
    public AsyncContext startAsync(ServletRequest in, ServletResponse out) {
      AsyncContext context = super.startAsync(in, out);
      context.addListener(this);
      isAsynchronous = true;
      try {
        response.release();
      } catch (IOException error) {
        throw new UncheckedIOException(error);
      }
      return context;
    }

    @Override
    public void onComplete(AsyncEvent event) throws IOException {
      int status = response.getStatus();
      close(isCutOff && status < 400 ? 500 : status, Map.of(), null);
      request.discardBody();
    }

    @Override
    public void onError(AsyncEvent event) {
      isCutOff = true;
    }

    @Override
    public void onTimeout(AsyncEvent event) {
      isCutOff = true;
    }

    @Override
    public void onStartAsync(AsyncEvent event) {}
  }
}
