// Uses what version 1.8 added to the package for Java, on Spring Boot.
// Run by client/java/tests/run.sh. The argument sets spring.datasource.url.
import jakarta.servlet.http.*;
import java.net.URI;
import java.net.http.*;
import java.sql.Connection;
import java.time.Duration;
import java.util.*;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.web.bind.annotation.*;
import pgidempotency.DerivedKey;
import pgidempotency.Message;
import pgidempotency.Options;
import pgidempotency.spring.IdempotencyProperties;
import pgidempotency.spring.IdempotentTransaction;

@EnableAutoConfiguration
public class Main {
  private static final Duration MONTH = Duration.ofDays(30);
  private static final HttpClient CLIENT = HttpClient.newHttpClient();

  @RestController
  public static class Charges {
    @Autowired JdbcTemplate database;

    @PostMapping({"/options", "/properties"})
    @IdempotentTransaction
    public void charge(HttpServletRequest request, HttpServletResponse response) {
      UUID key = DerivedKey.of(request, "charge");
      database.update("INSERT INTO conformance.effects VALUES (?)", key.toString());
      response.setStatus(request.getIntHeader("Reply"));
    }
  }

  @Bean
  static Options options() {
    return new Options()
        .principal(request -> "released")
        .tenant(request -> "shop")
        .keyRequired(request -> request.getRequestURI().equals("/options"))
        .ttl(request -> request.getRequestURI().equals("/options"), MONTH);
  }

  public static void main(String[] arguments) throws Exception {
    var application =
        new SpringApplicationBuilder(Main.class, Charges.class)
            .properties(
                "server.address=127.0.0.1",
                "server.port=0",
                "spring.autoconfigure.exclude="
                    + "org.springframework.boot.hibernate.autoconfigure.HibernateJpaAutoConfiguration",
                "spring.data.jpa.repositories.enabled=false",
                "idempotency.key-required=POST /properties",
                "idempotency.ttl[/properties]=30d",
                "idempotency.order=10");
    try (var context = application.run(arguments)) {
      var database = context.getBean(JdbcTemplate.class);
      String url = "http://127.0.0.1:" + context.getEnvironment().getProperty("local.server.port");
      chargesOnce(database, url + "/options");
      chargesOnce(database, url + "/properties");
      expect(10, context.getBean(IdempotencyProperties.class).order());
      try (var connection = database.getDataSource().getConnection()) {
        handlesMessagesOnce(database, connection);
      }
    }
  }

  private static void chargesOnce(JdbcTemplate database, String url) throws Exception {
    var request = HttpRequest.newBuilder(URI.create(url)).POST(HttpRequest.BodyPublishers.noBody());
    expect(400, send(request, "201"));
    request.header("Idempotency-Key", url);
    expect(502, send(request, "502"));
    expect(201, send(request, "201"));
    expect(201, send(request, "200"));
    String charges =
        """
        SELECT count(*) FROM conformance.effects, idempotency_lookup('released', ?, 'shop')
        JOIN idempotency_keys USING (principal_id)
        WHERE name = idempotency_key(principal_id::text, stored_key::text, 'charge')::text
        AND key = stored_key AND expires_at > now() + '29 days'""";
    expect(1, database.queryForObject(charges, Integer.class, url));
  }

  private static int send(HttpRequest.Builder request, String statusOfHandler) throws Exception {
    request.setHeader("Reply", statusOfHandler);
    return CLIENT.send(request.build(), HttpResponse.BodyHandlers.discarding()).statusCode();
  }

  private static void handlesMessagesOnce(JdbcTemplate database, Connection connection)
      throws Exception {
    Message.Callback<RuntimeException> work = () -> {};
    connection.setAutoCommit(false);
    for (boolean isFirst : List.of(true, false)) {
      expect(isFirst, new Message("billing", "m-1", MONTH).handleOnce(connection, work));
      connection.commit();
    }
    String inSql =
        """
        SELECT outcome FROM idempotency_begin(
          idempotency_key('messages'), idempotency_key('billing', 'm-1'), 'billing', sha256(''))""";
    expect("replay", database.queryForObject(inSql, String.class));
    try {
      new Message("billing", "m-1", MONTH, new byte[1]).handleOnce(connection, work);
      throw new AssertionError("a different payload was accepted");
    } catch (Message.DifferentPayloadException refusal) {
      expect("22000", refusal.getSQLState());
    }
  }

  private static void expect(Object expected, Object actual) {
    if (!expected.equals(actual)) {
      throw new AssertionError("expected " + expected + ", got " + actual);
    }
  }
}
