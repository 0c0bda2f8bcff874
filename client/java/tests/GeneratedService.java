// An application whose handler performs the steps that a request names, for generated_test.py.
package generated;

import com.zaxxer.hikari.HikariDataSource;
import jakarta.persistence.*;
import jakarta.servlet.Filter;
import jakarta.servlet.http.*;
import java.io.IOException;
import java.util.*;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import org.aspectj.lang.ProceedingJoinPoint;
import org.aspectj.lang.annotation.*;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.annotation.Bean;
import org.springframework.core.*;
import org.springframework.core.annotation.Order;
import org.springframework.dao.*;
import org.springframework.http.*;
import org.springframework.http.converter.HttpMessageConverter;
import org.springframework.http.server.*;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Component;
import org.springframework.transaction.*;
import org.springframework.transaction.annotation.*;
import org.springframework.transaction.event.*;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.web.bind.annotation.*;
import org.springframework.web.multipart.MultipartFile;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.servlet.HandlerInterceptor;
import org.springframework.web.servlet.config.annotation.*;
import org.springframework.web.servlet.mvc.method.annotation.ResponseBodyAdvice;
import pgidempotency.Options;
import pgidempotency.spring.IdempotentTransaction;

@SpringBootApplication(proxyBeanMethods = false)
@RestController
class GeneratedService {
  private static final AtomicInteger REQUESTS = new AtomicInteger();

  @Autowired HikariDataSource pool;

  public static void main(String[] arguments) {
    SpringApplication.run(GeneratedService.class, arguments);
  }

  @Bean
  static Options options() {
    return new Options().principal(request -> request.getHeader("User"));
  }

  /** A response can arrive before its request has ended, so the test waits until this is 0. */
  @PostMapping("/busy")
  int requestsAndConnections() {
    return REQUESTS.get() + pool.getHikariPoolMXBean().getActiveConnections();
  }

  @Bean
  static FilterRegistrationBean<Filter> requestCounter() {
    Filter filter =
        (request, response, chain) -> {
          REQUESTS.incrementAndGet();
          try {
            chain.doFilter(request, response);
          } finally {
            REQUESTS.decrementAndGet();
          }
        };
    var registration = new FilterRegistrationBean<>(filter);
    registration.setOrder(Ordered.HIGHEST_PRECEDENCE);
    registration.addUrlPatterns("/steps");
    return registration;
  }
}

/** Keeps the tenant in a thread-local value, as many applications do. */
@Component
class Tenants implements WebMvcConfigurer, HandlerInterceptor, TransactionExecutionListener {
  static final ThreadLocal<String> CURRENT = new ThreadLocal<>();
  static final ThreadLocal<String> AT_BEGIN = new ThreadLocal<>(); // which would choose the pool

  @Autowired Later later;

  @Override
  public void beforeBegin(TransactionExecution transaction) {
    AT_BEGIN.set(CURRENT.get());
  }

  @Override
  public void addInterceptors(InterceptorRegistry registry) {
    registry.addInterceptor(this).addPathPatterns("/steps");
  }

  @Override
  public boolean preHandle(HttpServletRequest in, HttpServletResponse out, Object handler) {
    CURRENT.set("acme");
    return true;
  }

  @Override
  public void afterCompletion(
      HttpServletRequest in, HttpServletResponse out, Object handler, Exception error) {
    CURRENT.remove();
    later.run(Place.INTERCEPTOR);
  }
}

@RestController
class Handler {
  @PersistenceContext EntityManager entities;
  @Autowired JdbcTemplate jdbc;
  @Autowired Services services;
  @Autowired Later later;
  @Autowired ApplicationEventPublisher events;
  @Autowired HttpServletRequest request;

  @PostMapping("/steps")
  @IdempotentTransaction
  Object handle(
      @RequestHeader("Script") List<String> steps, @RequestPart("file") MultipartFile file)
      throws Exception {
    later.forget(); // what an earlier try has left
    Item item = entities.find(Item.class, Item.FIRST);
    for (int i = 0; i < steps.size(); i++) {
      if (steps.get(i).equals("returns_400")) {
        return ResponseEntity.badRequest().body(Map.of("error", "refused"));
      }
      perform(steps.get(i), steps.get(i) + i, item, file);
    }
    return item;
  }

  /** A row's name begins with "apart" if the step writes it in a transaction of its own. */
  private void perform(String step, String name, Item item, MultipartFile file) throws Exception {
    switch (step) {
      case "jdbc" -> write(name);
      case "persist" -> services.joined(() -> persist(name));
      case "rename" -> item.name = name;
      case "count" -> write(name + " " + countItems());
      case "savepoint" -> jdbc.execute("SAVEPOINT s; DELETE FROM notes; ROLLBACK TO s");
      case "aspect_writes" -> later.add(Place.ASPECT, () -> write(name));
      case "apart" -> services.apart(() -> write(name));
      case "apart_fails" -> ignoreFailure(() -> services.apart(() -> fail(new Declined())));

      case "before_commit" -> events.publishEvent(new BeforeCommit(() -> persist(name)));
      case "after_commit" -> afterCommit(() -> persist(name));
      case "listener_reads_upload" -> afterCommit(() -> write(name + file.getBytes().length));
      case "after_rollback" -> events.publishEvent(new AfterRollback(() -> write("apart " + name)));

      case "retried" -> failOnce(name, () -> fail(new Flaky()));
      case "fallback" -> throw new NeedsFallback();
      case "queued" -> throw new NeedsQueue();

      case "duplicate" -> services.joined(() -> persist(name) + persist(name));
      case "declined" -> throw new Declined();
      case "checked" -> throw new IOException("planned");
      case "missing" -> throw new ResponseStatusException(HttpStatus.NOT_FOUND);
      case "caught" -> ignoreFailure(() -> services.joined(() -> fail(new Declined())));

      case "other_connection" -> later.add(Place.ASPECT, () -> write(name + readElsewhere()));
      case "listener_reads_tenant" -> afterCommit(() -> write(name + Tenants.CURRENT.get()));
      case "tenant_at_begin" -> write(name + Tenants.AT_BEGIN.get());
      case "exception_handler_writes" -> {
        later.add(Place.EXCEPTION_HANDLER, () -> write(name));
        throw new Declined();
      }
      case "aspect_renames" -> later.add(Place.ASPECT, () -> item.name = name);
      case "advice_renames" -> later.add(Place.ADVICE, () -> item.name = name);
      case "interceptor_renames" -> later.add(Place.INTERCEPTOR, () -> item.name = name);
      case "deferred_constraint" -> jdbc.update("INSERT INTO deferred VALUES (1), (1)");
      case "before_commit_throws" ->
          events.publishEvent(new BeforeCommit(() -> fail(new Declined())));
      case "before_commit_renames" -> events.publishEvent(new BeforeCommit(() -> item.name = name));
      case "forced_version" -> entities.lock(item, LockModeType.OPTIMISTIC_FORCE_INCREMENT);
      case "dry_run" -> TransactionAspectSupport.currentTransactionStatus().setRollbackOnly();
      default -> throw new AssertionError(step);
    }
  }

  private int write(String name) {
    return jdbc.update("INSERT INTO notes VALUES (?)", name);
  }

  private String persist(String name) {
    var item = new Item();
    item.name = name;
    entities.persist(item);
    return name;
  }

  private long countItems() {
    return entities.createQuery("SELECT count(*) FROM items", Long.class).getSingleResult();
  }

  private int readElsewhere() {
    String query = "SELECT count(*) FROM notes";
    return CompletableFuture.supplyAsync(() -> jdbc.queryForObject(query, Integer.class)).join();
  }

  private void afterCommit(Callable<?> work) {
    events.publishEvent(new AfterCommit(work));
  }

  private void failOnce(String name, Callable<?> failure) throws Exception {
    if (request.getAttribute(name) == null) {
      request.setAttribute(name, "has failed");
      failure.call();
    }
  }

  private static Object fail(RuntimeException exception) {
    throw exception;
  }

  private static void ignoreFailure(Callable<?> work) throws Exception {
    try {
      work.call();
    } catch (Declined expected) {
      // The handler goes on.
    }
  }
}

@Entity(name = "items")
class Item {
  static final UUID FIRST = new UUID(0, 0); // the test inserts it before each request

  @Id @GeneratedValue UUID id;
  public String name;
  @Version public int version;
}

class Declined extends RuntimeException {}

class Flaky extends ConcurrencyFailureException {
  Flaky() {
    super("planned");
  }
}

class NeedsFallback extends RuntimeException {}

class NeedsQueue extends RuntimeException {}

record BeforeCommit(Callable<?> work) {}

record AfterCommit(Callable<?> work) {}

record AfterRollback(Callable<?> work) {}

@Component
class Services {
  @Transactional
  Object joined(Callable<?> work) throws Exception {
    return work.call();
  }

  @Transactional(propagation = Propagation.REQUIRES_NEW)
  Object apart(Callable<?> work) throws Exception {
    return work.call();
  }

  @TransactionalEventListener(phase = TransactionPhase.BEFORE_COMMIT)
  void on(BeforeCommit event) throws Exception {
    event.work().call();
  }

  @TransactionalEventListener
  @Transactional(propagation = Propagation.REQUIRES_NEW)
  void on(AfterCommit event) throws Exception {
    event.work().call();
  }

  @TransactionalEventListener(phase = TransactionPhase.AFTER_ROLLBACK)
  @Transactional(propagation = Propagation.REQUIRES_NEW)
  void on(AfterRollback event) throws Exception {
    event.work().call();
  }
}

/** Where an application's code runs after the handler method has returned. */
enum Place {
  ASPECT,
  EXCEPTION_HANDLER,
  ADVICE,
  INTERCEPTOR
}

/** Keeps the work that steps leave for those places. The test sends one request at a time. */
@Component
class Later {
  private final Map<Place, List<Runnable>> work = new EnumMap<>(Place.class);

  synchronized void add(Place place, Runnable task) {
    work.computeIfAbsent(place, unused -> new ArrayList<>()).add(task);
  }

  synchronized void run(Place place) {
    work.getOrDefault(place, List.of()).forEach(Runnable::run);
  }

  synchronized void forget() {
    work.clear();
  }
}

/** Stands outside of the transaction, and does what libraries for retries and fallbacks do. */
@Aspect
@Component
@Order(0)
class Resilience {
  @Autowired JdbcTemplate jdbc;
  @Autowired Later later;

  @Around("execution(* generated.Handler.handle(..))")
  Object around(ProceedingJoinPoint call) throws Throwable {
    while (true) {
      try {
        Object result = call.proceed();
        later.run(Place.ASPECT);
        return result;
      } catch (ConcurrencyFailureException conflict) {
        // Each step fails only once, so the loop ends.
      } catch (NeedsFallback exception) {
        jdbc.update("INSERT INTO notes VALUES ('fallback')");
        return ResponseEntity.accepted().body(Map.of("state", "fallback"));
      }
    }
  }
}

@RestControllerAdvice(assignableTypes = Handler.class)
class Responses implements ResponseBodyAdvice<Object> {
  @Autowired JdbcTemplate jdbc;
  @Autowired Later later;

  @ExceptionHandler(NeedsQueue.class)
  ResponseEntity<?> queue() {
    jdbc.update("INSERT INTO notes VALUES ('queued')");
    return ResponseEntity.accepted().body(Map.of("state", "queued"));
  }

  /** It reads, so it needs a transaction that the SQL error has not aborted. */
  @ExceptionHandler(DataIntegrityViolationException.class)
  ResponseEntity<?> conflict() {
    return ResponseEntity.status(409).body(jdbc.queryForMap("SELECT count(*) FROM notes"));
  }

  @ExceptionHandler(Declined.class)
  ResponseEntity<?> declined() {
    later.run(Place.EXCEPTION_HANDLER);
    return ResponseEntity.status(422).body(Map.of("error", "declined"));
  }

  @Override
  public boolean supports(MethodParameter method, Class<? extends HttpMessageConverter<?>> type) {
    return true;
  }

  @Override
  public Object beforeBodyWrite(
      Object body,
      MethodParameter method,
      MediaType mediaType,
      Class<? extends HttpMessageConverter<?>> type,
      ServerHttpRequest in,
      ServerHttpResponse out) {
    later.run(Place.ADVICE);
    return body;
  }
}
