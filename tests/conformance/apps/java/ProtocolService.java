// The service of tests/conformance/protocol behind client/java.
// Its arguments are tomcat or jetty, and a folder for temporary files.
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.zaxxer.hikari.HikariDataSource;
import com.zaxxer.hikari.util.Credentials;
import jakarta.servlet.*;
import jakarta.servlet.http.*;
import java.io.IOException;
import java.sql.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Consumer;
import org.json.*;
import pgidempotency.AtMostOnceFilter;
import pgidempotency.DerivedKey;
import pgidempotency.Options;

@SuppressWarnings("serial")
public class ProtocolService extends HttpServlet {
  static final String URL =
      "jdbc:postgresql://%s:%s/%s?user=%s&prepareThreshold=0"
          .formatted(
              System.getenv("PGHOST"),
              System.getenv("PGPORT"),
              System.getenv("PGDATABASE"),
              System.getenv("PGUSER"));
  // Only the rules about failovers set this.
  private static final String APPLICATION_TIMEOUT = System.getenv("APPLICATION_TIMEOUT");
  private static final HikariDataSource pool = applicationPool();

  public static void main(String[] arguments) throws Exception {
    Containers.serve(arguments, context -> register(context, ProtocolService::protect));
  }

  private static HikariDataSource applicationPool() {
    var connections = new HikariDataSource();
    connections.setJdbcUrl(URL);
    connections.setMaximumPoolSize(4);
    if (APPLICATION_TIMEOUT != null) {
      connections.setUsername(System.getenv("PGUSER")); // or Hikari ignores a new password
      connections.addDataSourceProperty("socketTimeout", APPLICATION_TIMEOUT);
      connections.setValidationTimeout(1000);
    }
    return connections;
  }

  /** One filter is that of its Javadoc. The other has the routes of the conformance program. */
  private static void protect(ServletContext context) {
    var keys =
        new HikariDataSource() {
          @Override
          public Credentials getCredentials() {
            return pool.getCredentials();
          }
        };
    pool.copyStateTo(keys);
    keys.setPoolName("idempotency");
    keys.setMaximumPoolSize(2);
    keys.setConnectionTimeout(2000);
    keys.setValidationTimeout(1000);
    var options = new Options().exclude(request -> request.getRequestURI().startsWith("/hooks/"));
    configure(options, false);
    var registration = context.addFilter("idempotency", new AtMostOnceFilter(keys, options));
    registration.setAsyncSupported(true);
    registration.addMappingForUrlPatterns(null, true, "/*");

    var ownOptions = new Options().bodyLimit(1 << 20);
    configure(ownOptions, true);
    var own = context.addFilter("own", new AtMostOnceFilter(keys, ownOptions));
    own.setAsyncSupported(true);
    // The filter has to cope with both of these.
    own.addMappingForUrlPatterns(EnumSet.allOf(DispatcherType.class), true, "/*");
    keys.setAutoCommit(false);
  }

  private static void configure(Options options, boolean isForOwn) {
    options
        .principal(HttpServletRequest::getRemoteUser)
        .tenant(request -> request.getHeader("Tenant"))
        .exclude(request -> request.getRequestURI().startsWith("/own") != isForOwn)
        .keyRequired(request -> request.getRequestURI().endsWith("/required"))
        .oneTimeSecret(request -> request.getRequestURI().endsWith("secret"))
        .temporaryStatuses(request -> request.getRequestURI().equals("/own"), 410, 423, 503)
        .temporaryStatuses(request -> request.getRequestURI().equals("/any/own"), 500)
        .onEvent(event ->
            System.err.println(
                "conformance event: %s %s %s"
                    .formatted(event.kind(), event.status(), event.detail())));
  }

  static void register(ServletContext context, Consumer<ServletContext> protect) {
    var service = new ProtocolService();
    var authentication = context.addFilter("authentication", service::authenticate);
    authentication.setAsyncSupported(true);
    authentication.addMappingForUrlPatterns(null, true, "/*");
    protect.accept(context);

    var servlet = context.addServlet("service", service);
    servlet.setMultipartConfig(new MultipartConfigElement("", 60 << 20, -1, 0));
    servlet.setAsyncSupported(true);
    servlet.addMapping("/*");
    context.addServlet("unparsed", new ServletFeatures.Unparsed()).addMapping("/unparsed");

    var spring = context.addServlet("spring", SpringRoutes.servlet(pool));
    spring.setAsyncSupported(true);
    spring.addMapping("/spring/*");
  }

  /** With the header Earlier, it also reads the request, as a check of a CSRF token does. */
  private void authenticate(ServletRequest in, ServletResponse out, FilterChain chain)
      throws IOException, ServletException {
    var request = (HttpServletRequest) in;
    switch (String.valueOf(request.getHeader("Earlier"))) {
      case "parameter" -> request.getParameter("_csrf");
      case "stream" -> request.getInputStream().readAllBytes();
      default -> {}
    }
    if (request.getHeader("Token") != null) {
      ((HttpServletResponse) out).setHeader("Token", request.getHeader("Token"));
    }
    var authenticated =
        new HttpServletRequestWrapper(request) {
          @Override
          public String getRemoteUser() {
            return getHeader("User");
          }
        };
    if (request.getHeader("Prepare") == null) {
      chain.doFilter(authenticated, out);
      pauseAfterFilter(request);
      return;
    }
    try (Connection early = pool.getConnection()) {
      execute(early, request.getHeader("Prepare"));
      request.setAttribute("connection", early);
      try {
        chain.doFilter(authenticated, out);
      } finally {
        execute(early, "RESET search_path");
      }
    } catch (SQLException error) {
      throw new ServletException(error);
    }
  }

  /** Gives a container that is stopping the time to close the connection. */
  private static void pauseAfterFilter(HttpServletRequest request) {
    try {
      Thread.sleep(Math.max(0, request.getIntHeader("Pause-After-Filter")));
    } catch (InterruptedException stopped) {
      Thread.currentThread().interrupt();
    }
  }

  @Override
  protected void service(HttpServletRequest request, HttpServletResponse response)
      throws IOException, ServletException {
    if (request.getDispatcherType() != DispatcherType.REQUEST) {
      ServletFeatures.use(request, response);
      return;
    }
    if (APPLICATION_TIMEOUT != null && request.getRequestURI().equals("/password")) {
      pool.getHikariConfigMXBean().setPassword(request.getHeader("Password"));
      response.setStatus(204);
      return;
    }
    var script = new JSONObject(request.getHeader("Script"));
    var results = new JSONArray();
    try {
      for (Object item : script.getJSONArray("actions")) {
        var action = (JSONObject) item;
        if (action.get("do").equals("key")) {
          results.put(DerivedKey.of(request, action.getString("text")).toString());
        } else if (action.get("do").equals("take")) {
          var sent = new JSONObject(new JSONTokener(request.getReader()));
          results.put(sent.get(action.getString("text")));
        }
      }
      perform(script, (Connection) request.getAttribute("connection"), results);
    } catch (SQLException | InterruptedException error) {
      throw new ServletException(error);
    }
    if (request.getPathInfo().startsWith("/servlet/")) {
      ServletFeatures.use(request, response);
      return;
    }
    response.setStatus(script.getInt("status"));
    for (Object header : script.getJSONArray("headers")) {
      response.addHeader(((JSONArray) header).getString(0), ((JSONArray) header).getString(1));
    }
    byte[] body =
        script.isNull("body")
            ? results.toString().getBytes(UTF_8)
            : HexFormat.of().parseHex(script.getString("body"));
    response.getOutputStream().write(body);
  }

  /**
   * Does the actions of a script or of an action. Without a connection, each takes one from the
   * pool.
   */
  private JSONArray perform(JSONObject parent, Connection connection, JSONArray results)
      throws SQLException, InterruptedException {
    for (Object item : parent.getJSONArray("actions")) {
      var action = (JSONObject) item;
      String kind = action.getString("do");
      String text = action.getString("text");
      switch (kind) {
        case "sql" -> execute(connection, text);
        case "query" -> results.put(execute(connection, text));
        case "sleep" -> Thread.sleep(Long.parseLong(text));
        case "mark", "take", "key" -> {} // the filter has marked, and service() does the others
        case "catch", "ignore" -> {
          try {
            if (kind.equals("catch")) {
              execute(connection, text);
            }
            perform(action, connection, results);
          } catch (SQLException | IllegalStateException error) {
            log("the handler goes on after " + error);
          }
        }
        case "commit", "rollback" -> {
          try (Connection lent = connection == null ? pool.getConnection() : null) {
            Connection used = lent == null ? connection : lent;
            used.setAutoCommit(false);
            perform(action, used, results);
            if (kind.equals("rollback")) {
              used.rollback();
            }
            used.setAutoCommit(true); // commits
          }
        }
        case "later" ->
            CompletableFuture.delayedExecutor(200, MILLISECONDS)
                .execute(new FutureTask<>(() -> perform(action, null, new JSONArray())));
        default -> throw new IllegalStateException("the handler throws at the action " + kind);
      }
    }
    return results;
  }

  private String execute(Connection connection, String sql) throws SQLException {
    if (connection == null) {
      try (Connection lent = pool.getConnection()) {
        return execute(lent, sql);
      }
    }
    try (Statement statement = connection.createStatement()) {
      ResultSet rows = statement.execute(sql) ? statement.getResultSet() : null;
      return rows != null && rows.next() ? rows.getString(1) : null;
    } catch (SQLException error) {
      if (APPLICATION_TIMEOUT != null && "25006".equals(error.getSQLState())) {
        pool.getHikariPoolMXBean().softEvictConnections();
      }
      throw error;
    }
  }
}
