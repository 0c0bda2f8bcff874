// Code that runs around a handler's transaction, for client/java/tests/transaction_test.py.
package atomic;

import atomic.Traps.Item;
import atomic.Traps.Items;
import jakarta.persistence.*;
import jakarta.servlet.http.HttpServletRequest;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.*;
import java.util.concurrent.CompletableFuture;
import org.aopalliance.intercept.*;
import org.aspectj.lang.ProceedingJoinPoint;
import org.aspectj.lang.annotation.Around;
import org.aspectj.lang.annotation.Aspect;
import org.springframework.aop.Advisor;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.support.NameMatchMethodPointcutAdvisor;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.annotation.*;
import org.springframework.dao.*;
import org.springframework.http.*;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.*;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.*;
import org.springframework.web.multipart.MultipartFile;
import pgidempotency.spring.IdempotentTransaction;

@Profile("jpa")
@RestController
class Surroundings {
  record Uploaded(MultipartFile file) {}

  @PersistenceContext EntityManager entities;
  @Autowired Items items;
  @Autowired JdbcTemplate jdbc;
  @Autowired TransactionTemplate transactions;
  @Autowired ApplicationEventPublisher events;

  @Bean
  @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
  static Advisor outerAdvisor() {
    MethodInterceptor advice = call -> ((Surroundings) call.getThis()).surround(call);
    var advisor = new NameMatchMethodPointcutAdvisor(advice);
    advisor.setMappedName("surrounded");
    advisor.setOrder(0);
    return advisor;
  }

  /** Without an order, an aspect runs inside the transaction. */
  @Profile("jpa")
  @Aspect
  @Component
  static class InnerAspect {
    @Around("execution(* atomic.Surroundings.surrounded(..))")
    Object change(ProceedingJoinPoint call) throws Throwable {
      var item = (Item) call.proceed();
      if (call.getArgs()[0].equals("inner_change")) {
        item.name = "changed";
      }
      return item;
    }
  }

  @PostMapping("/around/{how}")
  @IdempotentTransaction
  Object surrounded(@PathVariable("how") String how, @RequestHeader("Statement") String statement) {
    Item item = items.add("order");
    if (statement.equals("throw")) { // unlike an SQL error, this leaves the connection usable
      throw new DuplicateKeyException("planned");
    }
    jdbc.execute(statement);
    return item;
  }

  private Object surround(MethodInvocation call) throws Throwable {
    String how = (String) call.getArguments()[0];
    if (how.startsWith("template")) {
      return transactions.execute(status -> proceed(call));
    }
    Item item;
    try {
      item = (Item) ((ProxyMethodInvocation) call).invocableClone().proceed();
    } catch (DataAccessException error) {
      return switch (how) {
        case "retry" -> call.proceed();
        case "fallback" -> queue();
        case "jpa_fallback" -> ResponseEntity.accepted().body(items.add("queued"));
        default -> throw error;
      };
    }
    switch (how) {
      case "mask" -> item.name = "*****";
      case "twice" -> {
        try {
          call.proceed(); // violates the unique name
        } catch (DataAccessException duplicate) {
          return item;
        }
      }
      case "audit" -> transactions.executeWithoutResult(status -> items.add("audit"));
      default -> {}
    }
    return item;
  }

  private static Object proceed(MethodInvocation call) {
    try {
      return call.proceed();
    } catch (Throwable error) {
      throw (RuntimeException) error;
    }
  }

  private Object queue() {
    jdbc.execute("INSERT INTO items VALUES (gen_random_uuid(), 'queued', 0)");
    return ResponseEntity.accepted().body("queued");
  }

  @ExceptionHandler(DataIntegrityViolationException.class)
  Object recover(HttpServletRequest request) {
    if (request.getRequestURI().endsWith("queueing_handler")) {
      return queue();
    }
    if (request.getRequestURI().endsWith("/template")) {
      return ResponseEntity.status(409).body("duplicate");
    }
    var error = Map.of("error", jdbc.queryForObject("SELECT count(*) FROM items", Long.class));
    return ResponseEntity.status(request.getRequestURI().endsWith("/as_200") ? 200 : 409)
        .body(error);
  }

  /** Another user changes the item meanwhile, unless that has happened before. */
  @PostMapping("/contended/{how}")
  @IdempotentTransaction
  void contended(@PathVariable("how") String how) {
    var query = entities.createQuery("FROM items", Item.class);
    if (how.equals("forced")) {
      query.setLockMode(LockModeType.OPTIMISTIC_FORCE_INCREMENT);
    }
    Item item = query.getSingleResult();
    String update = "UPDATE items SET version = 1 WHERE version = 0";
    CompletableFuture.runAsync(() -> jdbc.execute(update)).join();
    if (!how.equals("forced")) {
      item.name = "renamed";
    }
    if (how.equals("flushed")) {
      entities.flush();
    }
  }

  @ExceptionHandler({OptimisticLockingFailureException.class, OptimisticLockException.class})
  ResponseEntity<String> tryAgain() {
    return ResponseEntity.status(409).body("try again");
  }

  @PostMapping("/upload")
  @IdempotentTransaction
  void upload(@RequestParam("file") MultipartFile file) {
    events.publishEvent(new Uploaded(file));
  }

  @TransactionalEventListener
  @Transactional(propagation = Propagation.REQUIRES_NEW)
  void archive(Uploaded event) throws IOException {
    items.add(new String(event.file().getBytes(), StandardCharsets.UTF_8));
  }

  /** An earlier filter of Traps commits these items, so only that commit notices a duplicate. */
  @PostMapping("/outer/{second}")
  Object inOuterTransaction(@PathVariable("second") String second) {
    return List.of(items.add("order"), items.add(second));
  }
}
