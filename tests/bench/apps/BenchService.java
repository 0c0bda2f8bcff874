// The service in Java, on Tomcat and JDBC with HikariCP. ../services.py describes its routes and
// its variables, and builds it with the jars of tests/conformance/apps/java.
import static java.nio.charset.StandardCharsets.UTF_8;

import com.zaxxer.hikari.HikariDataSource;
import jakarta.servlet.ServletContext;
import jakarta.servlet.ServletException;
import jakarta.servlet.http.HttpServlet;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.List;
import javax.sql.DataSource;
import org.apache.catalina.startup.Tomcat;
import org.json.JSONArray;
import org.json.JSONObject;
import pgidempotency.AtMostOnceFilter;
import pgidempotency.Options;

/** One servlet for each handler. */
@SuppressWarnings("serial")
final class BenchService extends HttpServlet {
  private final DataSource pool;
  private final List<String> statements;
  private final String responseBody;

  private BenchService(DataSource pool, JSONObject handler) {
    this.pool = pool;
    statements =
        handler.getJSONArray("statements").toList().stream()
            .map(statement -> statement.toString().replace("$1", "?"))
            .toList();
    responseBody = handler.getString("response");
  }

  static void main() throws Exception {
    var handlers = new JSONArray(Files.readString(Path.of(System.getenv("HANDLERS"))));
    var tomcat = new Tomcat();
    tomcat.setPort(0);
    tomcat.getConnector().setProperty("address", "127.0.0.1");
    tomcat.getConnector().setProperty("maxThreads", System.getenv("CONNECTIONS"));
    tomcat.getConnector().setProperty("maxKeepAliveRequests", "-1");
    tomcat
        .addContext("", null)
        .addServletContainerInitializer((_, context) -> register(context, handlers), null);
    tomcat.start();
    IO.println("listening on http://127.0.0.1:" + tomcat.getConnector().getLocalPort());
    Thread.currentThread().join();
  }

  private static void register(ServletContext context, JSONArray handlers) {
    DataSource pool = newPool();
    for (Object item : handlers) {
      var handler = (JSONObject) item;
      String path = "/transaction/" + handler.getString("name");
      context.addServlet(path, new BenchService(pool, handler)).addMapping(path);
    }
    switch (System.getenv("WAY")) {
      case "no key" -> {}
      case "AtMostOnce" -> {
        var options = new Options().principal(request -> request.getHeader("User"));
        context
            .addFilter("idempotency", new AtMostOnceFilter(newPool(), options))
            .addMappingForUrlPatterns(null, true, "/*");
      }
      case String way -> throw new IllegalArgumentException("unknown way " + way);
    }
  }

  private static DataSource newPool() {
    var pool = new HikariDataSource();
    pool.setJdbcUrl(
        "jdbc:postgresql://%s:%s/%s"
            .formatted(
                System.getenv("PGHOST"), System.getenv("PGPORT"), System.getenv("PGDATABASE")));
    pool.setUsername(System.getenv("PGUSER"));
    pool.setMaximumPoolSize(Integer.parseInt(System.getenv("CONNECTIONS")));
    return pool;
  }

  @Override
  protected void doPost(HttpServletRequest request, HttpServletResponse response)
      throws IOException, ServletException {
    var order = new JSONObject(new String(request.getInputStream().readAllBytes(), UTF_8));
    try {
      runStatements(order.getString("sku"));
    } catch (SQLException error) {
      throw new ServletException(error);
    }
    response.setStatus(HttpServletResponse.SC_CREATED);
    response.setContentType("application/json");
    response.getOutputStream().write(responseBody.getBytes(UTF_8));
  }

  private void runStatements(String sku) throws SQLException {
    try (Connection connection = pool.getConnection()) {
      connection.setAutoCommit(false);
      for (String sql : statements) {
        try (PreparedStatement statement = connection.prepareStatement(sql)) {
          statement.setString(1, sku);
          statement.execute();
        }
      }
      connection.commit();
    }
  }
}
