// Idempotency-Key for an existing servlet application. Copy this file, and add your package.
// docs/languages.md says how to register it.
import static java.lang.System.Logger.Level.WARNING;
import static java.nio.charset.StandardCharsets.UTF_8;

import jakarta.servlet.*;
import jakarta.servlet.http.*;
import java.io.*;
import java.lang.reflect.*;
import java.net.URLEncoder;
import java.sql.*;
import java.util.*;
import java.util.concurrent.locks.LockSupport;
import java.util.function.*;
import javax.sql.DataSource;

/**
 * Runs a request at most once for each key, and replays its response. The key is marked before the
 * handler runs, so after a 5xx, an exception or a crash, a retry gets a 409 outcome_unknown.
 *
 * @param pool a small pool that no handler uses
 * @param user returns the id of the authenticated user, or null
 * @param hasSecret says whether the response has a one-time secret, which must not be stored
 */
public record AtMostOnceFilter(
    DataSource pool,
    Function<HttpServletRequest, String> user,
    Predicate<HttpServletRequest> hasSecret)
    implements Filter {
  private static final int MAX_BODY = 1 << 20; // in bytes
  private static final System.Logger LOG = System.getLogger("idempotency");
  private static final String USER = "idempotency.user"; // an attribute of the request
  // The container makes the page for sendError() after all filters. This stored header asks for it.
  private static final String ERROR_PAGE = "Idempotent-Error-Page";

  @Override
  public void doFilter(ServletRequest in, ServletResponse out, FilterChain chain)
      throws IOException, ServletException {
    var request = (HttpServletRequest) in;
    if (request.getHeader("Idempotency-Key") == null
        || request.getMethod().matches("GET|HEAD|OPTIONS|TRACE")
        || request.getDispatcherType() == DispatcherType.ERROR
        || request.getAttribute(USER) != null) { // a forward must not wait for its own key
      chain.doFilter(in, out);
      return;
    }
    String id = user.apply(request);
    if (id == null || id.isEmpty()) {
      LOG.log(WARNING, action(request) + " has a key but no user, so it is not protected");
      chain.doFilter(in, out);
      return;
    }
    request.setAttribute(USER, id);
    serve(new ReadRequest(request), (HttpServletResponse) out, chain);
  }

  private void serve(ReadRequest request, HttpServletResponse response, FilterChain chain)
      throws IOException, ServletException {
    if (request.covered.size() > MAX_BODY) {
      sendProblem(response, 413, "Content Too Large", "The body of the request is too long.");
      return;
    }
    try {
      Reply opened = open(request);
      if (opened.next.equals("run")) {
        mark(opened.claim);
        run(opened.claim, request, response, chain);
      } else {
        send(response, opened, new byte[0]);
      }
    } catch (SQLException error) {
      LOG.log(WARNING, action(request) + " could not claim its idempotency key", error);
      response.setHeader("Retry-After", "1");
      sendProblem(response, 503, "Service Unavailable", "The server is busy. Retry later.");
    }
  }

  /** Claims the key, and waits while another request is using it. */
  private Reply open(ReadRequest request) throws SQLException {
    // Only this statement has the body. It never waits, so it stays out of the log of slow ones.
    Object[] prepared =
        query(
            """
            SELECT jsonb_build_object('user', ?, 'key', ?, 'key_format', 'text', 'action', ?,
                'attempt', gen_random_uuid(), 'fingerprint',
                encode(coalesce(sha256(f || convert_to(nullif(?, ''), 'UTF8')), f), 'hex'))::text,
              date_part('epoch', idempotency_setting('wait_timeout')::interval)
            FROM idempotency_fingerprint(?, ?, ?) AS f
            """,
            request.getAttribute(USER),
            String.join(",", Collections.list(request.getHeaders("Idempotency-Key"))),
            action(request),
            request.getQueryString(),
            request.getMethod(),
            request.getRequestURI(),
            request.covered.toByteArray());
    double deadline = System.nanoTime() + 1e9 * (double) prepared[1];
    for (int tries = 1; ; tries++) {
      Reply reply = call("idempotency_open(?::jsonb)", prepared[0]);
      if (reply.next.equals("wait") && System.nanoTime() < deadline) {
        pause(100);
      } else if (!reply.next.equals("commit_and_again")) {
        return reply;
      } else if (tries > 4) { // it should come once, for a new user
        throw new SQLException("idempotency_open keeps saying commit_and_again");
      }
    }
  }

  /** Commits that the request may have had an effect. The handler must not run if that fails. */
  private void mark(String claim) throws SQLException {
    try {
      query(
          """
          SELECT idempotency_mark(principal_id, key, attempt, true)
          FROM json_to_record(?::json) AS claim (principal_id uuid, key uuid, attempt uuid)
          """,
          claim);
    } catch (SQLException error) { // "temporary" frees the key, even if the mark has committed
      close(claim, "{\"status\": 503, \"temporary\": true}", Map.of(), null);
      throw error;
    }
  }

  /** Holds the response back until it is stored. An exception closes the key, and goes on. */
  private void run(
      String claim, ReadRequest request, HttpServletResponse response, FilterChain chain)
      throws IOException, ServletException {
    var held = new HeldResponse(response);
    boolean isSecret;
    try {
      isSecret = hasSecret.test(request);
      chain.doFilter(request, held);
    } catch (Throwable error) {
      close(claim, "{\"status\": 500}", Map.of(), null);
      throw error;
    }
    held.flushBuffer();
    boolean isSent = response.isCommitted(); // by sendError() or sendRedirect(), which drop a body
    byte[] body = isSent ? null : held.buffer.toByteArray();
    String facts =
        "{\"status\": %s, \"secret\": %s, \"incomplete\": %s}"
            .formatted(held.getStatus(), isSecret, isSent && held.getStatus() < 300);
    Reply closed =
        close(claim, facts, isSecret ? Map.of() : held.toStore(), isSecret ? null : body);
    if (!isSent) {
      send(response, closed, body);
    }
  }

  /** Ends the attempt. If PostgreSQL is gone, this returns an empty reply and keeps trying. */
  private Reply close(String claim, String facts, Map<String, String> headers, byte[] body) {
    String function =
        "idempotency_close(?::json, jsonb_set(?::jsonb, '{headers}', jsonb_object(?, ?)), ?)";
    String[] names = headers.keySet().toArray(String[]::new);
    Object[] values = {claim, facts, names, headers.values().toArray(String[]::new), body};
    try {
      return call(function, values);
    } catch (SQLException error) {
      new Thread(() -> keepClosing(function, values)).start();
      return new Reply("send", null, new String[0][], null, null);
    }
  }

  private void keepClosing(String function, Object[] values) {
    for (int seconds = 1; seconds < 60; seconds *= 2) {
      try {
        pause(1000 * seconds);
        call(function, values);
        return;
      } catch (SQLException error) {
        LOG.log(WARNING, "could not close an idempotency key", error);
      }
    }
  }

  private record Reply(String next, Integer status, Object[] headers, byte[] body, String claim) {}

  private Reply call(String function, Object... values) throws SQLException {
    String headers =
        "ARRAY(SELECT ARRAY[key, value] FROM json_each_text(headers) WHERE value > '')";
    Object[] row =
        query("SELECT next, status, " + headers + ", body, claim::text FROM " + function, values);
    return new Reply(
        (String) row[0], (Integer) row[1], (Object[]) row[2], (byte[]) row[3], (String) row[4]);
  }

  /** Commits one statement, and returns its row. Each of ours is safe to repeat. */
  private Object[] query(String sql, Object... values) throws SQLException {
    for (int tries = 1; ; tries++) {
      try (Connection connection = pool.getConnection();
          PreparedStatement statement = connection.prepareStatement(sql)) {
        connection.setAutoCommit(true); // or the pool would roll the mark back
        connection.setNetworkTimeout(Runnable::run, 15_000);
        for (int i = 0; i < values.length; i++) {
          statement.setObject(i + 1, values[i]);
        }
        ResultSet result = statement.executeQuery();
        result.next();
        var row = new Object[result.getMetaData().getColumnCount()];
        for (int i = 0; i < row.length; i++) {
          Object value = result.getObject(i + 1);
          row[i] = value instanceof java.sql.Array array ? array.getArray() : value;
        }
        return row;
      } catch (SQLException error) {
        if (tries == 4) {
          throw error;
        }
        pause(50 * tries);
      }
    }
  }

  /** Puts a reply on top of the handler's response, which has this body. */
  private static void send(HttpServletResponse response, Reply reply, byte[] body)
      throws IOException {
    response.setStatus(Objects.requireNonNullElse(reply.status, response.getStatus()));
    for (Object pair : reply.headers) {
      response.setHeader(((String[]) pair)[0], ((String[]) pair)[1]);
    }
    if (response.containsHeader(ERROR_PAGE)) {
      response.sendError(reply.status);
      return;
    }
    response.setContentLength(-1); // PostgreSQL can respell JSON
    response.getOutputStream().write(Objects.requireNonNullElse(reply.body, body));
    if (response.containsHeader("Transfer-Encoding")) {
      response.flushBuffer(); // or the container would add a length
    }
  }

  private static void sendProblem(
      HttpServletResponse response, int status, String title, String detail) throws IOException {
    String code = title.toLowerCase(Locale.ROOT).replace(' ', '_');
    String problem =
        """
        {"type": "about:blank", "title": "%s", "status": %s, "detail": "%s", "code": "%s"}
        """;
    response.setStatus(status);
    response.setContentType("application/problem+json");
    response.getOutputStream().print(problem.formatted(title, status, detail, code));
  }

  private static String action(HttpServletRequest request) {
    return request.getMethod() + " " + request.getRequestURI();
  }

  private static void pause(int milliseconds) {
    LockSupport.parkNanos(milliseconds * 1_000_000L);
  }

  // The rest of this file adapts the servlet API, and knows nothing of PostgreSQL.

  /** A request whose whole body has arrived, so that an upload that stalls cannot hold its key. */
  private static final class ReadRequest extends HttpServletRequestWrapper {
    final ByteArrayOutputStream covered = new ByteArrayOutputStream(); // by the fingerprint
    private final ByteArrayInputStream body;
    private final boolean isParsed;
    private BufferedReader reader;

    ReadRequest(HttpServletRequest request) throws IOException, ServletException {
      super(request);
      // The container parses a form only while nobody has touched the stream.
      String type = String.valueOf(getContentType()).toLowerCase(Locale.ROOT);
      boolean isUpload = type.startsWith("multipart/form-data");
      if (type.startsWith("application/x-www-form-urlencoded")) {
        coverFields();
      } else if (isUpload) {
        coverParts();
      }
      byte[] bytes = isUpload ? new byte[0] : request.getInputStream().readNBytes(MAX_BODY + 1);
      isParsed = bytes.length == 0 && covered.size() > 0 && getContentLengthLong() != 0;
      if (bytes.length == 0 && getContentLengthLong() > 0 && !isParsed) {
        throw new ServletException(
            "The body is gone. Put AtMostOnceFilter before the filter that reads it.");
      }
      covered.writeBytes(bytes);
      body = new ByteArrayInputStream(bytes);
    }

    private void coverFields() {
      for (var field : new TreeMap<>(getParameterMap()).entrySet()) {
        for (String value : field.getValue()) {
          coverLine(field.getKey(), value);
        }
      }
    }

    private void coverParts() throws IOException, ServletException {
      for (Part part : getParts()) {
        coverLine(part.getName(), part.getSize() + " " + part.getSubmittedFileName());
        try (InputStream content = part.getInputStream()) {
          covered.writeBytes(content.readNBytes(Math.max(0, MAX_BODY + 1 - covered.size())));
        }
      }
    }

    private void coverLine(String name, String value) {
      String line = URLEncoder.encode(name, UTF_8) + " " + value.length() + ":" + value + "\n";
      covered.writeBytes(line.getBytes(UTF_8));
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
          throw notAsync();
        }
      };
    }

    @Override
    public BufferedReader getReader() throws IOException {
      if (reader == null) {
        String charset = Objects.requireNonNullElse(getCharacterEncoding(), "ISO-8859-1");
        reader = new BufferedReader(new InputStreamReader(getInputStream(), charset));
      }
      return reader;
    }

    @Override
    public AsyncContext startAsync() {
      throw notAsync();
    }

    @Override
    public AsyncContext startAsync(ServletRequest request, ServletResponse response) {
      throw notAsync();
    }
  }

  /** Holds the body back. So the handler runs to its end, even if the client has hung up. */
  private static final class HeldResponse extends HttpServletResponseWrapper {
    final ByteArrayOutputStream buffer = new ByteArrayOutputStream();
    private final Map<String, String> earlierHeaders = headers();
    private boolean usesStream;
    private PrintWriter writer;
    private String charset;

    HeldResponse(HttpServletResponse response) {
      super(hide(response));
    }

    /** After a forward, Tomcat closes the response that it finds inside the wrappers. */
    private static HttpServletResponse hide(HttpServletResponse response) {
      InvocationHandler passOn =
          (proxy, method, arguments) -> {
            try {
              return method.invoke(response, arguments);
            } catch (InvocationTargetException error) {
              throw error.getCause();
            }
          };
      Class<?>[] types = {HttpServletResponse.class};
      return (HttpServletResponse) Proxy.newProxyInstance(types[0].getClassLoader(), types, passOn);
    }

    /** Leaves out cookies, and what earlier filters set anew for each request. */
    Map<String, String> toStore() {
      Map<String, String> headers = headers();
      headers.entrySet().removeIf(earlierHeaders.entrySet()::contains);
      headers.remove("Set-Cookie");
      headers.put("Content-Type", Objects.requireNonNullElse(getContentType(), ""));
      if (isCommitted() && getStatus() >= 400) {
        headers.put(ERROR_PAGE, "true");
      }
      return headers;
    }

    private Map<String, String> headers() {
      var headers = new TreeMap<String, String>(String.CASE_INSENSITIVE_ORDER);
      getHeaderNames().forEach(name -> headers.put(name, String.join(", ", getHeaders(name))));
      return headers;
    }

    @Override
    public ServletOutputStream getOutputStream() {
      usesStream = true;
      return new ServletOutputStream() {
        @Override
        public void write(int oneByte) {
          buffer.write(oneByte);
        }

        @Override
        public boolean isReady() {
          return true;
        }

        @Override
        public void setWriteListener(WriteListener listener) {
          throw notAsync();
        }
      };
    }

    @Override
    public PrintWriter getWriter() throws IOException {
      if (usesStream) { // containers and frameworks find out in this way
        throw new IllegalStateException("getOutputStream() has been called for this response");
      } else if (writer == null) {
        charset = getCharacterEncoding();
        writer = new PrintWriter(new OutputStreamWriter(buffer, charset));
      }
      return writer;
    }

    @Override
    public void flushBuffer() {
      if (writer != null) {
        writer.flush();
        setCharacterEncoding(charset); // a later Content-Type cannot change that of the writer
      }
    }

    @Override
    public void resetBuffer() {
      flushBuffer();
      buffer.reset();
    }

    @Override
    public void reset() {
      resetBuffer();
      usesStream = false;
      writer = null;
      super.reset();
    }
  }

  private static IllegalStateException notAsync() {
    return new IllegalStateException("Keep AtMostOnceFilter away from asynchronous routes.");
  }
}
