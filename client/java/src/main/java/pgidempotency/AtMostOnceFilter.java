package pgidempotency;

import jakarta.servlet.DispatcherType;
import jakarta.servlet.Filter;
import jakarta.servlet.FilterChain;
import jakarta.servlet.ServletException;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import javax.sql.DataSource;
import pgidempotency.internal.Framework;
import pgidempotency.internal.Framework.NameSource;

/**
 * Runs a request with an {@code Idempotency-Key} at most once, and replays its response to retries.
 *
 * <p>The filter marks the key as used before the handler runs, so it need not see the handler's
 * writes, and covers emails and jobs too. The price is that after a 5xx, an exception or a crash,
 * retries get a 409 {@code outcome_unknown}, even if nothing was written. In Spring Boot, a handler
 * with {@code @IdempotentTransaction} avoids that, because its mark commits with its rows.
 *
 * <p>Spring Boot registers the filter by itself. In plain Tomcat or Jetty, put it after
 * authentication and compression, but before any filter that reads the body or commits a
 * transaction. It needs a small pool of its own, because handlers can exhaust yours. This example
 * copies your {@code pool} (HikariCP 6 or later):
 *
 * <pre>{@code
 * var keys =
 *     new HikariDataSource() {
 *       @Override
 *       public Credentials getCredentials() {
 *         return pool.getCredentials();
 *       }
 *     };
 * pool.copyStateTo(keys);
 * keys.setPoolName("idempotency");
 * keys.setMaximumPoolSize(2);
 * keys.setConnectionTimeout(2000);
 * keys.setValidationTimeout(1000);
 * var options = new Options().exclude(request -> request.getRequestURI().startsWith("/hooks/"));
 * var registration = context.addFilter("idempotency", new AtMostOnceFilter(keys, options));
 * registration.setAsyncSupported(true);
 * registration.addMappingForUrlPatterns(null, true, "/*");
 * }</pre>
 *
 * <p>Evict the connections of your own pool after SQLSTATE 25006, or a switchover leaves them
 * read-only. Call the container's {@code stop()} in a shutdown hook, so that {@link #close} can
 * wait for running handlers.
 *
 * <p>Map public routes too, so that the log can report those that receive keys without a user. For
 * messages, webhooks and jobs, use {@link Message}.
 *
 * <p><b>Requests.</b> With a key, a handler cannot read the body as a stream if the container
 * parses it. That applies to an upload with a multipart configuration, and to a form that is
 * chunked, above 1 MiB or not a POST. The filter parses other forms itself, without the container's
 * limit on their fields. Above 1 MiB, a retry must send the same bytes, because JSON is not
 * normalized.
 *
 * <p><b>Responses.</b> An asynchronous response, a response above 8 MiB, and a stream that keeps
 * flushing for two seconds are sent but not stored, so retries get a 409 {@code response_not_kept}.
 * A replay lacks the language of {@code setLocale()}, and the validation errors on Spring Boot's
 * error page. {@code encodeURL()} adds no session id. Jetty sends a redirect before it is stored.
 *
 * <p><b>Secret.</b> Stored responses are encrypted and fingerprints are keyed, with a secret that
 * PostgreSQL never sees. Set the environment variable {@code IDEMPOTENCY_SECRET} or {@link
 * Options#secret}.
 *
 * <p><b>Crashes and failovers.</b> After a crash, retries first get a 409 {@code
 * request_in_progress}, for five minutes by default. If an old primary stops responding or becomes
 * read-only, the filter repeats its statement on another connection. It waits for the driver's
 * {@code socketTimeout}, or a minute if there is none, plus {@code wait_timeout} when it claims a
 * key. That minute does not apply to statements that commit, which may be waiting for a synchronous
 * standby. So set a timeout in the JDBC URL that your slowest query can meet. That timeout covers
 * only reading, so sending more than the socket's buffer holds can block until TCP gives up.
 *
 * <p>If a failover loses the key's mark, the client gets a 409 instead of a false success, or a 500
 * after {@code sendRedirect()} or {@code sendError()}. That comes too late for an asynchronous
 * response.
 */
public final class AtMostOnceFilter implements Filter, AutoCloseable {
  private static final Set<String> SAFE_METHODS = Set.of("GET", "HEAD", "OPTIONS", "TRACE");
  // A second filter leaves a request with this attribute alone, or it would wait for the first one.
  private static final String IS_PROTECTED = AtMostOnceFilter.class.getName();
  // All filters share this, because they share the container's threads.
  private static final Waiting WAITING = new Waiting();

  private final Options options;
  private final Log log = new Log();
  private final Background background = new Background();
  private final RunningRequests running = new RunningRequests();
  private final Secrets secrets;
  private final Store store;
  private volatile boolean isStopping;

  /**
   * Makes a filter, which does not connect before the first request with a key.
   *
   * @param pool a small pool of connections to PostgreSQL that no handler uses, because handlers
   *     that fill their pool would keep their own keys from being closed
   * @param options the options, which must not change afterwards
   * @throws IllegalStateException if there is no {@linkplain Options#secret secret}, or one is too
   *     short
   */
  public AtMostOnceFilter(DataSource pool, Options options) {
    this.options = Objects.requireNonNull(options, "options");
    this.secrets = new Secrets(options.secret);
    this.store = new Store(new Connections(Objects.requireNonNull(pool, "pool"), log));
  }

  @Override
  public void doFilter(ServletRequest in, ServletResponse out, FilterChain chain)
      throws IOException, ServletException {
    if (!(in instanceof HttpServletRequest request) || !needsProtection(request)) {
      chain.doFilter(in, out);
      return;
    }
    String action = request.getMethod() + " " + request.getRequestURI();
    Framework framework = Framework.of(request);
    Optional<Sender> sender = identify(request, action, framework);
    if (sender.isEmpty()) {
      if (hasKey(request) && options.keyRequired.test(request)) {
        refuseWithoutUser(action, (HttpServletResponse) out, framework);
      } else {
        chain.doFilter(in, out);
      }
      return;
    }
    framework.risks(options, options.hasTenants).forEach(risk -> log.riskySetUp(action, risk));
    var events = new Events(options.onEvent, log, action, sender.get());
    var attempt = new Attempt(store, secrets, background, WAITING, events);
    var exchange =
        new Exchange(options, framework, events, attempt, request, (HttpServletResponse) out);
    request.setAttribute(IS_PROTECTED, true);
    running.enter();
    try {
      exchange.serve(sender.get(), action, chain);
      if (isStopping || framework.isStopping()) {
        exchange.finishResponse();
      }
    } finally {
      running.leave();
      request.removeAttribute(IS_PROTECTED);
    }
  }

  private void refuseWithoutUser(String action, HttpServletResponse response, Framework framework)
      throws IOException {
    new Events(options.onEvent, log, action, null).replayedOrRefused(Reply.UNKNOWN_PRINCIPAL);
    new HeldResponse(response).send(Reply.UNKNOWN_PRINCIPAL, framework);
  }

  /** Returns nothing, and logs why, if the request has no user that could own a key. */
  private Optional<Sender> identify(
      HttpServletRequest request, String action, Framework framework) {
    String user = options.principal.apply(request);
    if (user == null || user.isEmpty()) {
      if (hasKey(request) && options.keyRequired.test(request)) {
        log.refusedKey(action);
      } else if (hasKey(request)) {
        log.keyWithoutUser(action);
      }
      return Optional.empty();
    }
    NameSource source =
        options.hasOwnPrincipal
            ? NameSource.ID
            : framework.sourceOfName(request.getUserPrincipal());
    if (source == NameSource.IDENTITY_HASH) {
      log.userWithoutId(action);
      return Optional.empty();
    }
    if (source == NameSource.TEXT) {
      log.userNamedByText(action);
    }
    return Optional.of(new Sender(user, options.tenant.apply(request), source == NameSource.ID));
  }

  private boolean needsProtection(HttpServletRequest request) {
    return request.getDispatcherType() == DispatcherType.REQUEST
        && (hasKey(request) || options.keyRequired.test(request))
        && request.getAttribute(IS_PROTECTED) == null
        && !SAFE_METHODS.contains(request.getMethod())
        && !options.exclude.test(request);
  }

  private static boolean hasKey(HttpServletRequest request) {
    return request.getHeader(Exchange.KEY_HEADER) != null;
  }

  /** Does the same as {@link #close}. The container calls this when it stops. */
  @Override
  public void destroy() {
    close();
  }

  /**
   * Waits up to a minute for the running handlers of requests with a key, but not for asynchronous
   * responses. Then waits up to a minute for the keys that are being closed in the background,
   * because PostgreSQL was unavailable. Close your pools only after this method has returned.
   */
  @Override
  public void close() {
    isStopping = true;
    running.finish();
    background.finish();
  }
}
