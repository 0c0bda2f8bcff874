// Controllers of Spring MVC, below /spring. spring_test.py calls them.
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.sql.*;
import java.util.concurrent.*;
import javax.sql.DataSource;
import org.springframework.http.*;
import org.springframework.web.bind.annotation.*;
import org.springframework.web.context.request.async.DeferredResult;
import org.springframework.web.context.support.AnnotationConfigWebApplicationContext;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.servlet.DispatcherServlet;
import org.springframework.web.servlet.config.annotation.EnableWebMvc;
import org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody;

@EnableWebMvc
@RestController
class SpringRoutes {
  private static DataSource pool;

  static DispatcherServlet servlet(DataSource handlersPool) {
    pool = handlersPool;
    var context = new AnnotationConfigWebApplicationContext();
    context.register(SpringRoutes.class);
    return new DispatcherServlet(context);
  }

  /** Waits while a test keeps the gate closed, and writes an order. */
  private static String order() {
    try (Connection connection = pool.getConnection();
        Statement statement = connection.createStatement()) {
      statement.execute("SELECT conformance.gate()");
      statement.execute("INSERT INTO conformance.effects VALUES ('order')");
      return "ordered";
    } catch (SQLException error) {
      throw new IllegalStateException(error);
    }
  }

  private static CompletableFuture<String> failingWith(RuntimeException error) {
    return CompletableFuture.supplyAsync(SpringRoutes::order)
        .thenCompose(ordered -> CompletableFuture.failedFuture(error));
  }

  @PostMapping("/nothing")
  void nothing() {
    order();
  }

  @PostMapping("/form")
  String form(@RequestBody String form) {
    order();
    return form;
  }

  @PostMapping("/refused")
  void refused() {
    throw new ResponseStatusException(HttpStatus.BAD_REQUEST, order());
  }

  @PostMapping("/completed")
  CompletableFuture<String> completed() {
    return CompletableFuture.completedFuture(order());
  }

  @PostMapping("/future")
  CompletableFuture<ResponseEntity<String>> future() {
    return CompletableFuture.supplyAsync(
        () -> ResponseEntity.status(201).header("Location", "/orders/1").body(order()));
  }

  @PostMapping("/callable")
  Callable<String> callable() {
    return SpringRoutes::order;
  }

  @PostMapping("/nested")
  Callable<Callable<String>> nested() {
    return this::callable;
  }

  @PostMapping("/stream")
  StreamingResponseBody stream(HttpServletResponse response) {
    return out -> {
      out.write("begun,".getBytes());
      response.flushBuffer();
      out.write(order().getBytes());
    };
  }

  @PostMapping("/writer")
  Callable<Void> writer(HttpServletResponse response) throws IOException {
    var writer = response.getWriter();
    writer.print("begun,");
    return () -> {
      writer.print(order());
      return null;
    };
  }

  @PostMapping("/future_refused")
  CompletableFuture<String> futureRefused() {
    return failingWith(new ResponseStatusException(HttpStatus.BAD_REQUEST));
  }

  @PostMapping("/future_limited")
  CompletableFuture<String> futureLimited() {
    return failingWith(new ResponseStatusException(HttpStatus.TOO_MANY_REQUESTS));
  }

  @PostMapping("/future_broken")
  CompletableFuture<String> futureBroken() {
    return failingWith(new IllegalStateException("planned"));
  }

  @PostMapping("/timeout")
  DeferredResult<String> timeout() {
    order();
    // On a busy machine, Jetty can miss a timeout of one millisecond, also without a key.
    return new DeferredResult<>(500L);
  }
}
