// Idempotency-Key for an existing servlet application. Copy this file, and add your package.
// It needs spring-web, spring-jdbc and spring-context. docs/languages.md says how to register it.
import static java.nio.charset.StandardCharsets.UTF_8;

import jakarta.servlet.*;
import jakarta.servlet.http.*;
import java.io.*;
import java.lang.reflect.*;
import java.sql.SQLException;
import java.util.*;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.function.*;
import javax.sql.DataSource;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.util.ReflectionUtils;
import org.springframework.web.filter.OncePerRequestFilter;
import org.springframework.web.util.ContentCachingResponseWrapper;

/**
 * Marks a key as used before its handler runs, so it need not see the handler's writes. A retry
 * gets the stored response, or a 409 outcome_unknown after a 5xx, an exception or a crash.
 */
public final class AtMostOnceFilter extends OncePerRequestFilter {
  private static final int MAX_BODY = 1 << 20; // in bytes
  // The container makes the page for sendError() after all filters. This stored header asks for it.
  private static final String ERROR_PAGE = "Error-Page";

  private final DataSource pool; // a small one that no handler uses
  private final Function<HttpServletRequest, String> user; // the id of the user, or null
  private final Predicate<HttpServletRequest> hasSecret; // whether the response must not be stored
  private final Set<String> cookieRoutes = ConcurrentHashMap.newKeySet(); // those in the log

  public AtMostOnceFilter(
      DataSource pool,
      Function<HttpServletRequest, String> user,
      Predicate<HttpServletRequest> hasSecret) {
    this.pool = pool;
    this.user = user;
    this.hasSecret = hasSecret;
  }

  @Override
  protected boolean shouldNotFilter(HttpServletRequest request) {
    return request.getHeader("Idempotency-Key") == null
        || request.getMethod().matches("GET|HEAD|OPTIONS|TRACE");
  }

  @Override
  protected void doFilterInternal(
      HttpServletRequest original, HttpServletResponse response, FilterChain chain)
      throws IOException, ServletException {
    String id = user.apply(original);
    String action = original.getMethod() + " " + original.getRequestURI();
    if (id == null || id.isEmpty()) {
      logger.warn(action + " has a key but no user, so it is not protected");
      chain.doFilter(original, response);
      return;
    }
    var request = new ReadRequest(original);
    var held = hold(response);
    Reply reply;
    Claim claim = null;
    try {
      reply =
          request.covered.size() > MAX_BODY
              ? problem(413, "Content Too Large", "The body of the request is too long.")
              : open(request, id, action);
      if (reply.next.equals("run")) {
        claim = new Claim(reply.claim, reply.ids, action, id, new AtomicBoolean());
        mark(claim);
      }
    } catch (RuntimeException error) {
      if (logMissingGrant(action, error)) {
        reply = problem(500, "Internal Error", "The request could not be processed.");
      } else {
        logger.error(action + " could not claim its idempotency key", error);
        held.setHeader("Retry-After", "1");
        reply = problem(503, "Service Unavailable", "The server is busy. Retry later.");
      }
    }
    if (reply.next.equals("run")) {
      run(claim, request, held, chain);
    } else {
      send(reply, held);
    }
  }

  /** Claims the key, and waits while another request is using it. */
  private Reply open(ReadRequest request, String id, String action) {
    // Only this statement has the body. It never waits, so it stays out of the log of slow ones.
    record Start(String request, double seconds) {}
    String sql =
        """
        SELECT date_part('epoch', idempotency_setting('wait_timeout')::interval) AS seconds,
          jsonb_build_object('user', ?, 'key', ?, 'key_format', 'text', 'action', ?,
            'fingerprint', encode(coalesce(sha256(f || nullif(query, '')), f), 'hex'),
            'attempt', gen_random_uuid()) AS request
        FROM idempotency_fingerprint(?, ?, ?) AS f, convert_to(?, 'UTF8') AS query
        """;
    String key = String.join(",", Collections.list(request.getHeaders("Idempotency-Key")));
    Object[] values = {
      id,
      key,
      action,
      request.getMethod(),
      request.getRequestURI(),
      request.covered.toByteArray(),
      request.getQueryString()
    };
    Start start = query(4, Start.class, sql, values);

    double deadline = System.nanoTime() + 1e9 * start.seconds;
    for (int tries = 1; ; tries++) {
      Reply reply = call(4, "idempotency_open(?::jsonb)", start.request);
      if (reply.next.equals("wait") && System.nanoTime() < deadline) {
        pause(100);
      } else if (!reply.next.equals("commit_and_again")) {
        return reply;
      } else if (tries > 4) { // it should come once, for a new user
        throw new IllegalStateException("idempotency_open keeps saying commit_and_again");
      }
    }
  }

  /** Commits that the request may have had an effect. The handler must not run if that fails. */
  private void mark(Claim claim) {
    String sql =
        """
        SELECT idempotency_mark(principal_id, key, attempt, true)
        FROM json_to_record(?::json) AS claim (principal_id uuid, key uuid, attempt uuid)
        """;
    try {
      query(4, Boolean.class, sql, claim.json);
    } catch (RuntimeException error) { // "temporary" frees the key, even if the mark has committed
      close(claim, "{\"status\": 503, \"temporary\": true}", Map.of(), null);
      throw error;
    }
  }

  /** Runs the handler, stores its response and sends it. An exception closes the key too. */
  private void run(Claim claim, ReadRequest request, HeldResponse held, FilterChain chain)
      throws IOException, ServletException {
    Map<String, List<String>> earlier = headersOf(held);
    boolean isSecret;
    try {
      isSecret = hasSecret.test(request);
      chain.doFilter(closingAfterAsync(claim, request, held), held);
    } catch (Throwable error) {
      logUnknownOutcome(claim);
      close(claim, "{\"status\": 500, \"marked\": true}", Map.of(), null);
      throw error;
    }
    if (held.isReleased) {
      logger.warn(request.getRequestURI() + " responds asynchronously, so retries get a 409");
      return;
    }
    if (held.getStatus() >= 500) {
      logUnknownOutcome(claim);
    }
    Reply reply = store(claim, held, earlier, isSecret);
    if (reply.next.equals("stored") && !isSecret) {
      logDroppedCookie(claim.action, held, earlier.getOrDefault("Set-Cookie", List.of()));
    }
    if (reply.next.equals("watch") && reply.status != null) { // a crash can lose the writes too
      logger.warn(request.getRequestURI() + " has lost the mark of its key, so it has failed");
      if (held.isCommitted()) { // only an exception can take sendRedirect() back
        throw new ServletException("The outcome of the request is unknown.");
      }
      held.reset();
      earlier.forEach((name, values) -> values.forEach(value -> held.addHeader(name, value)));
    }
    send(reply, held);
  }

  private Reply store(
      Claim claim, HeldResponse held, Map<String, List<String>> earlier, boolean isSecret) {
    boolean isIncomplete = held.isCommitted() && held.getStatus() < 300; // sendError() came late
    String json = "{\"status\": %s, \"secret\": %s, \"incomplete\": %s, \"marked\": true}";
    String facts = json.formatted(held.getStatus(), isSecret, isIncomplete);
    if (isSecret) {
      return close(claim, facts, Map.of(), null);
    }
    Map<String, List<String>> headers = headersOf(held);
    headers.entrySet().removeIf(earlier.entrySet()::contains); // each retry gets those anew
    headers.remove("Set-Cookie");
    headers.put("Content-Type", List.of(Objects.toString(held.getContentType(), "")));
    if (held.isCommitted() && held.getStatus() >= 400) {
      headers.put(ERROR_PAGE, List.of("true"));
    }
    return close(claim, facts, headers, held.getContentAsByteArray());
  }

  /**
   * No filter sees the end of an asynchronous response, such as that of a future. So the response
   * leaves as it would without a key, and only its status is kept for retries.
   */
  private ServletRequest closingAfterAsync(Claim claim, ReadRequest request, HeldResponse held) {
    var listener =
        new AsyncListener() {
          private volatile boolean isCutOff; // by an error, a hang-up or a timeout

          @Override
          public void onComplete(AsyncEvent event) {
            int status = isCutOff && held.getStatus() < 400 ? 500 : held.getStatus();
            if (status >= 500) {
              logUnknownOutcome(claim);
            }
            String json = "{\"status\": %s, \"incomplete\": true, \"marked\": true}";
            close(claim, json.formatted(status), Map.of(), null);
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
        };
    return new HttpServletRequestWrapper(request) {
      @Override
      public AsyncContext startAsync() {
        return startAsync(this, held);
      }

      @Override
      public AsyncContext startAsync(ServletRequest in, ServletResponse out) {
        AsyncContext context = super.startAsync(in, out);
        context.addListener(listener);
        held.release();
        return context;
      }
    };
  }

  /** Ends the attempt. If PostgreSQL is gone, this returns an empty reply and keeps trying. */
  private Reply close(Claim claim, String facts, Map<String, List<String>> headers, byte[] body) {
    String function =
        "idempotency_close(?::json, jsonb_set(?::jsonb - ?, '{headers}', jsonb_object(?, ?)), ?)";
    String[] names = headers.keySet().toArray(String[]::new);
    String[] lines =
        headers.values().stream().map(values -> String.join(", ", values)).toArray(String[]::new);
    IntFunction<Reply> tryUpTo =
        tries -> {
          Reply reply;
          try {
            reply = call(tries, function, claim.json, facts, "", names, lines, body);
          } catch (RuntimeException error) {
            if (!isRefused(error)) {
              throw error;
            }
            // A database before version 1.7 does not know the member "marked", so remove it.
            reply = call(tries, function, claim.json, facts, "marked", names, lines, body);
          }
          if (reply.next.equals("watch") && reply.status != null) {
            logUnknownOutcome(claim);
          }
          return reply;
        };
    try {
      return tryUpTo.apply(4);
    } catch (RuntimeException error) {
      logger.warn("could not close an idempotency key, and will try for a minute", error);
      var background = new Thread(() -> tryUpTo.apply(12));
      background.setUncaughtExceptionHandler(
          (thread, last) -> {
            logger.error(claim.action + " could not store its response", last);
            logUnknownOutcome(claim);
            logMissingGrant(claim.action, last);
          });
      background.start();
      return new Reply("send", null, "", null, null, null);
    }
  }

  /** The claim of idempotency_open, with the ids that let an operator find its key. */
  private record Claim(String json, String ids, String action, String user, AtomicBoolean logged) {}

  private void logUnknownOutcome(Claim claim) {
    String line =
        "%s: the request failed after it may have written, so it has an unknown outcome. Retries"
            + " are refused until you release or resolve it: %s, user %s";
    if (!claim.logged.getAndSet(true)) {
      logger.error(line.formatted(claim.action, claim.ids, quoted(claim.user)));
    }
  }

  /**
   * Returns whether one of our statements has failed for lack of a privilege. The search path skips
   * a schema that the role may not use, so the functions then seem to be missing.
   */
  private boolean logMissingGrant(String action, Throwable error) {
    if (!(error.getCause() instanceof SQLException cause)
        || !String.valueOf(cause.getSQLState()).matches("42501|42883")) {
      return false;
    }
    // Without set_config, a session of PostgreSQL 15 keeps skipping the schema after the GRANT.
    String sql =
        """
        SELECT (SELECT DISTINCT quote_ident(current_user) FROM pg_proc
          WHERE proname = 'idempotency_open'
          AND (? = '42501' OR NOT has_schema_privilege(pronamespace, 'USAGE')))
        FROM set_config('search_path', current_setting('search_path'), true)
        """;
    String line =
        "%s: The role %s may not use pg_idempotency (%s). Run as an administrator: GRANT"
            + " idempotency_app TO %2$s; If that role was created after the installation, install"
            + " again, which grants its privileges.";
    try {
      String role = Objects.requireNonNull(query(1, String.class, sql, cause.getSQLState()));
      logger.error(line.formatted(action, role, cause.getMessage().split("\\R")[0]));
      return true;
    } catch (RuntimeException noRole) { // the functions are really missing, or PostgreSQL is gone
      return false;
    }
  }

  /** Warns once per route. Earlier filters set their cookies for a replay too. */
  private void logDroppedCookie(String action, HeldResponse held, List<String> earlier) {
    String route = action.replaceAll("/(\\d[^/]*|[\\p{XDigit}-]{16,})", "/:id");
    for (String cookie : held.getHeaders("Set-Cookie")) {
      // The set has a limit, because a client can invent paths.
      if (!earlier.contains(cookie) && cookieRoutes.size() < 1000 && cookieRoutes.add(route)) {
        String name = quoted(cookie.replaceFirst("(?s)(?:([^=;]*)=)?.*", "$1"));
        logger.warn(route + " set a cookie, and a replay lacks the cookie " + name);
      }
    }
  }

  /** Keeps a client's text short, and from beginning a line in the log. */
  private static String quoted(String text) {
    return "\"%.200s\"".formatted(text.replaceAll("[\\p{C}\\p{Zl}\\p{Zp}\"]", "?"));
  }

  /** Puts the reply on top of what the handler has made. */
  private static void send(Reply reply, HeldResponse held) throws IOException {
    if (held.isCommitted()) {
      return; // the handler has called sendError() or sendRedirect()
    }
    held.setStatus(Objects.requireNonNullElse(reply.status, held.getStatus()));
    var headers = new HashMap<String, String>();
    reply.headers.lines().map(line -> line.split(": ", 2)).forEach(h -> headers.put(h[0], h[1]));
    boolean isErrorPage = headers.remove(ERROR_PAGE) != null;
    headers.forEach(held::setHeader);
    if (isErrorPage) {
      held.sendError(reply.status);
    } else if (reply.body != null) {
      held.resetBuffer();
      held.getOutputStream().write(reply.body);
    }
    held.copyBodyToResponse();
  }

  /** A row of idempotency_open or idempotency_close, with a line for each header. */
  private record Reply(
      String next, Integer status, String headers, byte[] body, String claim, String ids) {}

  private static Reply problem(int status, String title, String detail) {
    String json =
        """
        {"type": "about:blank", "title": "%s", "status": %s, "detail": "%s", "code": "%s"}
        """;
    String code = title.toLowerCase(Locale.ROOT).replace(' ', '_');
    byte[] body = json.formatted(title, status, detail, code).getBytes(UTF_8);
    return new Reply("send", status, "Content-Type: application/problem+json", body, null, null);
  }

  private Reply call(int tries, String function, Object... values) {
    String select =
        """
        SELECT next, status, body, claim, array_to_string(ARRAY(
          SELECT key || ': ' || translate(value, E'\\r\\n', '  ')
          FROM json_each_text(headers) WHERE value <> ''), E'\\n') AS headers,
          concat('principal_id ', claim->>'principal_id', ', key ', claim->>'key') AS ids
        FROM
        """;
    return query(tries, Reply.class, select + function, values);
  }

  /** Commits one statement, even if the pool has no autocommit. Each of ours is safe to repeat. */
  private <T> T query(int tries, Class<T> row, String sql, Object... values) {
    var transaction = new TransactionTemplate(new JdbcTransactionManager(pool));
    transaction.setPropagationBehavior(TransactionTemplate.PROPAGATION_REQUIRES_NEW);
    for (int tried = 1; ; tried++) {
      try {
        return transaction.execute(
            status -> JdbcClient.create(pool).sql(sql).params(values).query(row).single());
      } catch (RuntimeException error) {
        if (tried == tries || isRefused(error)) {
          throw error;
        }
        pause(15 << tried);
      }
    }
  }

  /** Whether a function has refused its arguments, so that another try cannot help. */
  private static boolean isRefused(RuntimeException error) {
    return error.getCause() instanceof SQLException cause && "22023".equals(cause.getSQLState());
  }

  private static void pause(int milliseconds) {
    LockSupport.parkNanos(milliseconds * 1_000_000L);
  }

  private static Map<String, List<String>> headersOf(HttpServletResponse response) {
    var headers = new TreeMap<String, List<String>>(String.CASE_INSENSITIVE_ORDER);
    for (String name : response.getHeaderNames()) {
      headers.put(name, List.copyOf(response.getHeaders(name)));
    }
    return headers;
  }

  /**
   * Holds the body back, so a hang-up cannot stop the handler. The proxy hides the real response,
   * which Tomcat would close after a forward, and keeps the session's id out of stored links.
   */
  private static HeldResponse hold(HttpServletResponse response) {
    InvocationHandler passOn =
        (proxy, method, arguments) ->
            method.getName().matches("encodeURL|encodeRedirectURL")
                ? arguments[0]
                : ReflectionUtils.invokeMethod(method, response, arguments);
    Class<?>[] types = {HttpServletResponse.class};
    Object hidden = Proxy.newProxyInstance(types[0].getClassLoader(), types, passOn);
    return new HeldResponse((HttpServletResponse) hidden);
  }

  /** Once it is released, it passes each write on, also from a stream that the handler has kept. */
  private static final class HeldResponse extends ContentCachingResponseWrapper {
    volatile boolean isReleased;

    HeldResponse(HttpServletResponse response) {
      super(response);
    }

    void release() {
      isReleased = true;
      try {
        passOn();
      } catch (IOException error) {
        throw new UncheckedIOException(error);
      }
    }

    private void passOn() throws IOException {
      if (isReleased) {
        copyBodyToResponse(false);
      }
    }

    @Override
    public void flushBuffer() throws IOException {
      if (isReleased) {
        getResponse().flushBuffer();
      }
    }

    @Override
    public ServletOutputStream getOutputStream() throws IOException {
      ServletOutputStream cache = super.getOutputStream();
      return new ServletOutputStream() {
        @Override
        public void write(int oneByte) throws IOException {
          cache.write(oneByte);
          passOn();
        }

        @Override
        public void write(byte[] bytes, int offset, int length) throws IOException {
          cache.write(bytes, offset, length);
          passOn();
        }

        @Override
        public void flush() throws IOException {
          flushBuffer();
        }

        @Override
        public boolean isReady() {
          return cache.isReady();
        }

        @Override
        public void setWriteListener(WriteListener listener) {
          cache.setWriteListener(listener);
        }
      };
    }

    @Override
    public PrintWriter getWriter() throws IOException {
      PrintWriter cache = super.getWriter();
      return new PrintWriter(
          new Writer() {
            @Override
            public void write(char[] text, int offset, int length) throws IOException {
              cache.write(text, offset, length);
              passOn();
            }

            @Override
            public void flush() throws IOException {
              flushBuffer();
            }

            @Override
            public void close() {
              cache.close();
            }
          });
    }
  }

  /** A request whose whole body has arrived. The container parses a form, as it always does. */
  private static final class ReadRequest extends HttpServletRequestWrapper {
    final ByteArrayOutputStream covered = new ByteArrayOutputStream(); // by the fingerprint
    private final ByteArrayInputStream body;
    private final boolean isParsed;
    private BufferedReader reader;

    ReadRequest(HttpServletRequest request) throws IOException, ServletException {
      super(request);
      String type = String.valueOf(getContentType()).toLowerCase(Locale.ROOT);
      boolean isUpload = type.startsWith("multipart/form-data");
      if (type.startsWith("application/x-www-form-urlencoded")) {
        new TreeMap<>(getParameterMap()).forEach(this::cover);
      } else if (isUpload) {
        for (Part part : getParts()) {
          cover(part.getName(), "" + part.getSubmittedFileName(), "" + part.getSize());
          try (InputStream content = part.getInputStream()) {
            covered.write(content.readNBytes(Math.max(0, MAX_BODY + 1 - covered.size())));
          }
        }
      }
      byte[] bytes = isUpload ? new byte[0] : request.getInputStream().readNBytes(MAX_BODY + 1);
      isParsed = covered.size() > 0 && bytes.length == 0 && getContentLengthLong() != 0;
      covered.write(bytes);
      body = new ByteArrayInputStream(bytes);
      int emptyLength = isUpload ? 80 : 0; // an upload without parts still has a boundary
      if (covered.size() == 0 && getContentLengthLong() > emptyLength) {
        throw new ServletException("Put AtMostOnceFilter before the filter that reads the body.");
      }
    }

    private void cover(String name, String... values) {
      for (String value : values) {
        String line = name.length() + ":" + name + " " + value.length() + ":" + value + "\n";
        covered.writeBytes(line.getBytes(UTF_8));
      }
    }

    @Override
    public ServletInputStream getInputStream() {
      if (isParsed) {
        throw new IllegalStateException("With a key, read a form by getParameter() or getParts().");
      }
      return new ServletInputStream() {
        @Override
        public int read() {
          return body.read();
        }

        @Override
        public boolean isFinished() {
          return body.available() == 0;
        }

        @Override
        public boolean isReady() {
          return true;
        }

        @Override
        public void setReadListener(ReadListener listener) {
          throw new IllegalStateException("With a key, read the body without a ReadListener.");
        }
      };
    }

    @Override
    public BufferedReader getReader() throws IOException {
      if (reader == null) {
        String charset = Objects.toString(getCharacterEncoding(), "ISO-8859-1");
        reader = new BufferedReader(new InputStreamReader(getInputStream(), charset));
      }
      return reader;
    }
  }
}
