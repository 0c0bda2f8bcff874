// Uses the filter, the options and the events of the package for Java, as version 1.7 has them.
// Run by client/java/tests/run.sh. The arguments are a JDBC URL and a folder for Tomcat.
import com.zaxxer.hikari.HikariDataSource;
import jakarta.servlet.http.*;
import java.lang.reflect.RecordComponent;
import java.net.URI;
import java.net.http.*;
import java.util.*;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Predicate;
import org.apache.catalina.startup.Tomcat;
import pgidempotency.AtMostOnceFilter;
import pgidempotency.Event;
import pgidempotency.Options;
import pgidempotency.spring.IdempotencyProperties;

public class Main extends HttpServlet {
  private static final List<Event> EVENTS = new CopyOnWriteArrayList<>();
  private static final HttpClient CLIENT = HttpClient.newHttpClient();

  @Override
  protected void doPost(HttpServletRequest request, HttpServletResponse response) {
    switch (request.getRequestURI()) {
      case "/busy" -> response.setStatus(503);
      case "/payments" -> response.setStatus(502);
      case "/limited" -> throw new IllegalStateException("planned");
      default -> response.setStatus(201);
    }
  }

  public static void main(String[] arguments) throws Exception {
    var keys = new HikariDataSource();
    keys.setJdbcUrl(arguments[0]);
    Options options =
        new Options()
            .principal(request -> "released")
            .bodyLimit(4)
            .exclude(path("/login"))
            .oneTimeSecret(path("/tokens"))
            .temporaryStatuses(path("/busy"), 503)
            .statusOfException(exception -> 429)
            .onEvent(EVENTS::add);

    var tomcat = new Tomcat();
    try (keys;
        var filter = new AtMostOnceFilter(keys, options)) {
      String url = start(tomcat, arguments[1], filter);
      expect("201 201 replay", url + "/orders", "{}");
      expect("201 201", url + "/login", "{}");
      expect("201 409 replay", url + "/tokens", "{}");
      expect("503 503", url + "/busy", "{}");
      expect("502 409", url + "/payments", "{}");
      expect("413 413", url + "/uploads", "too long");
      // No earlier filter makes the 429, so Tomcat sends a 500. The retry runs, as after a 429.
      expect("500 500", url + "/limited", "{}");
    } finally {
      tomcat.stop();
      tomcat.destroy();
    }
    checkEvents();
    checkNamesOfProperties();
  }

  private static Predicate<HttpServletRequest> path(String path) {
    return request -> request.getRequestURI().equals(path);
  }

  private static String start(Tomcat tomcat, String folder, AtMostOnceFilter filter)
      throws Exception {
    tomcat.setBaseDir(folder);
    tomcat.setPort(0);
    tomcat.getConnector().setProperty("address", "127.0.0.1");
    var application = tomcat.addContext("", null);
    application.addServletContainerInitializer(
        (types, context) -> {
          context.addFilter("idempotency", filter).addMappingForUrlPatterns(null, true, "/*");
          context.addServlet("main", new Main()).addMapping("/*");
        },
        null);
    tomcat.start();
    return "http://127.0.0.1:" + tomcat.getConnector().getLocalPort();
  }

  /** Sends a request twice with one key. */
  private static void expect(String expected, String url, String body) throws Exception {
    var request =
        HttpRequest.newBuilder(URI.create(url))
            .header("Idempotency-Key", url)
            .POST(HttpRequest.BodyPublishers.ofString(body))
            .build();
    var actual = new StringJoiner(" ");
    for (int sent = 0; sent < 2; sent++) {
      var response = CLIENT.send(request, HttpResponse.BodyHandlers.discarding());
      actual.add(String.valueOf(response.statusCode()));
      response.headers().firstValue("Idempotent-Replay").ifPresent(value -> actual.add("replay"));
    }
    check(expected.equals(actual.toString()), url + ": " + actual);
  }

  private static void checkEvents() {
    var seen =
        EVENTS.stream()
            .map(e -> "%s %s %s %s".formatted(e.kind(), e.action(), e.status(), e.detail()))
            .toList();
    check(seen.contains("failed POST /payments 502 outcome_unknown"), seen);
    check(EVENTS.contains(new Event(Event.Kind.REPLAYED, "POST /orders", 201, "")), seen);
    for (String kind : "started stored not_stored refused retried in_doubt".split(" ")) {
      check(Event.Kind.valueOf(kind.toUpperCase(Locale.ROOT)).toString().equals(kind), kind);
    }
  }

  /** Spring Boot derives the properties below "idempotency" from these names. */
  private static void checkNamesOfProperties() {
    var components = IdempotencyProperties.class.getRecordComponents();
    var names = Arrays.stream(components).map(RecordComponent::getName).toList();
    var released = "enabled exclude oneTimeSecret temporaryStatuses bodyLimit poolSize";
    check(names.containsAll(List.of(released.split(" "))), names);
  }

  private static void check(boolean holds, Object found) {
    if (!holds) {
      throw new AssertionError(found);
    }
  }
}
