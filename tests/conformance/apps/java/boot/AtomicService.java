// The service of tests/conformance/protocol on Spring Boot, with @IdempotentTransaction.
// It uses JdbcTemplate alone, unless the profile jpa is active.
package atomic;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.zaxxer.hikari.HikariDataSource;
import jakarta.servlet.http.*;
import java.io.IOException;
import java.sql.*;
import java.util.HexFormat;
import org.json.*;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.dao.DataAccessException;
import org.springframework.http.*;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.web.bind.annotation.*;
import pgidempotency.DerivedKey;
import pgidempotency.Options;
import pgidempotency.spring.IdempotentTransaction;

@SpringBootApplication(proxyBeanMethods = false)
@RestController
class AtomicService {
  // Only the rules about failovers set this.
  private static final boolean HAS_FAILOVERS = System.getenv("APPLICATION_TIMEOUT") != null;

  private final HikariDataSource pool;
  private final JdbcTemplate jdbc;

  AtomicService(HikariDataSource pool, JdbcTemplate jdbc) {
    this.pool = pool;
    this.jdbc = jdbc;
  }

  public static void main(String[] arguments) {
    var context = SpringApplication.run(AtomicService.class, arguments);
    String port = context.getEnvironment().getProperty("local.server.port");
    System.out.println("listening on http://127.0.0.1:" + port);
  }

  @Bean
  static Options options() {
    return new Options()
        .principal(request -> request.getHeader("User"))
        .tenant(request -> request.getHeader("Tenant"))
        .temporaryStatuses(
            request -> request.getRequestURI().matches("/listed|/own"), 410, 423, 503)
        .temporaryStatuses(request -> request.getRequestURI().equals("/any/own"), 500)
        .onEvent(event ->
            System.err.println(
                "conformance event: %s %s %s"
                    .formatted(event.kind(), event.status(), event.detail())));
  }

  @PostMapping("/password")
  @ResponseStatus(HttpStatus.NO_CONTENT)
  void changePassword(@RequestHeader("Password") String password) {
    pool.getHikariConfigMXBean().setPassword(password);
  }

  /** The annotation marks as own commits do, so it serves the routes of both modes. */
  @RequestMapping({
    "/own",
    "/own_secret",
    "/any/own",
    "/plain",
    "/required",
    "/secret",
    "/ttl",
    "/listed",
    "/any/plain"
  })
  @IdempotentTransaction
  void inOneTransaction(HttpServletRequest request, HttpServletResponse response)
      throws IOException, InterruptedException {
    respond(request, response);
  }

  @PostMapping("/own/*")
  void respond(HttpServletRequest request, HttpServletResponse response)
      throws IOException, InterruptedException {
    var script = new JSONObject(request.getHeader("Script"));
    var results = new JSONArray();
    perform(script, request, results);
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

  private void perform(JSONObject parent, HttpServletRequest request, JSONArray results)
      throws IOException, InterruptedException {
    for (Object item : parent.getJSONArray("actions")) {
      var action = (JSONObject) item;
      String text = action.getString("text");
      switch (action.getString("do")) {
        case "sql", "wrap" -> execute(text); // Spring wraps each error
        case "query" -> results.put(execute(text));
        case "beside" -> executeBeside(text);
        case "sleep" -> Thread.sleep(Long.parseLong(text));
        case "key" -> results.put(DerivedKey.of(request, text).toString());
        case "take" -> results.put(new JSONObject(new JSONTokener(request.getReader())).get(text));
        case "commit" -> perform(action, request, results); // a service would join the transaction
        case "mark" -> {} // only a commit with a write marks
        case "ignore" -> {
          try {
            perform(action, request, results);
          } catch (RuntimeException error) {
            System.err.println("the handler goes on after " + error);
          }
        }
        case "rollback" -> {
          execute("SAVEPOINT undone");
          perform(action, request, results);
          execute("ROLLBACK TO undone");
        }
        case "catch" -> {
          execute("SAVEPOINT caught");
          try {
            execute(text);
          } catch (DataAccessException error) {
            System.err.println("the handler goes on after " + error);
            if (parent.optInt("status") < 400) { // only a success needs the transaction again
              execute("ROLLBACK TO caught");
            }
          }
        }
        default -> throw new IllegalStateException("the handler throws at " + action.get("do"));
      }
    }
  }

  private void executeBeside(String sql) {
    try (Connection other = pool.getConnection();
        Statement statement = other.createStatement()) {
      statement.execute(sql);
    } catch (SQLException error) {
      throw new IllegalStateException(error);
    }
  }

  private String execute(String sql) {
    return jdbc.execute((Statement statement) -> {
      try {
        ResultSet rows = statement.execute(sql) ? statement.getResultSet() : null;
        return rows != null && rows.next() ? rows.getString(1) : null;
      } catch (SQLException error) {
        if (HAS_FAILOVERS && "25006".equals(error.getSQLState())) {
          pool.getHikariPoolMXBean().softEvictConnections();
        }
        throw error;
      }
    });
  }
}
