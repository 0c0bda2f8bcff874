// Handlers that are risky in one transaction, for client/java/tests/transaction_test.py.
package atomic;

import jakarta.persistence.*;
import jakarta.servlet.Filter;
import jakarta.servlet.http.*;
import java.io.IOException;
import java.util.*;
import java.util.concurrent.Callable;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.annotation.*;
import org.springframework.dao.*;
import org.springframework.http.*;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Service;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.annotation.*;
import org.springframework.transaction.event.*;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.*;
import org.springframework.web.bind.annotation.*;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.servlet.ModelAndView;
import org.springframework.web.servlet.view.RedirectView;
import pgidempotency.spring.IdempotentTransaction;

@Profile("jpa")
@RestController
class Traps {
  @Entity(name = "items")
  static class Item {
    @Id @GeneratedValue UUID id;
    String name;
    @Version public int version;
  }

  record BeforeCommit(Runnable work) {}

  record AfterCommit() {}

  @Profile("jpa")
  @Service
  @Transactional
  static class Items {
    @PersistenceContext EntityManager entities;
    @Autowired JdbcTemplate jdbc;

    Item add(String name) {
      var item = new Item();
      item.name = name;
      entities.persist(item);
      return item;
    }

    void fail() {
      throw new IllegalStateException("planned");
    }

    @Transactional(propagation = Propagation.REQUIRES_NEW)
    void addApart() {
      add("apart");
    }

    @Transactional(isolation = Isolation.SERIALIZABLE)
    String isolation() {
      return jdbc.queryForObject("SHOW transaction_isolation", String.class);
    }

    @TransactionalEventListener
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    void afterCommit(AfterCommit event) {
      add("after");
    }
  }

  @PersistenceContext EntityManager entities;
  @Autowired ApplicationContext context;
  @Autowired Items items;
  @Autowired JdbcTemplate jdbc;
  @Autowired ApplicationEventPublisher events;

  @Bean
  static FilterRegistrationBean<Filter> committingFilter(PlatformTransactionManager manager) {
    Filter filter =
        (request, response, chain) -> {
          var transaction = manager.getTransaction(null);
          chain.doFilter(request, response);
          manager.commit(transaction);
        };
    return registration(filter, 9, "/outer/*");
  }

  @Bean
  static FilterRegistrationBean<Filter> laterFilter() {
    Filter filter = (request, response, chain) -> response.getWriter().print(UUID.randomUUID());
    return registration(filter, 11, "/later");
  }

  static FilterRegistrationBean<Filter> registration(Filter filter, int order, String path) {
    var registration = new FilterRegistrationBean<>(filter);
    registration.setOrder(order);
    registration.addUrlPatterns(path);
    return registration;
  }

  @TransactionalEventListener(phase = TransactionPhase.BEFORE_COMMIT)
  void beforeCommit(BeforeCommit event) {
    event.work().run();
  }

  @ExceptionHandler({DataIntegrityViolationException.class, ConcurrencyFailureException.class})
  ResponseEntity<String> conflict() {
    return ResponseEntity.status(409).body("conflict");
  }

  @ExceptionHandler(UnsupportedOperationException.class)
  Object retry(HttpServletRequest request) throws IOException {
    return context.getBean(Traps.class).handle("none", request);
  }

  @PostMapping("/trap/retried")
  @IdempotentTransaction
  void retried() {
    throw new UnsupportedOperationException("planned");
  }

  @PostMapping("/outer/annotated/{second}")
  @IdempotentTransaction
  Object annotatedInOuterTransaction(@PathVariable("second") String second) {
    return List.of(items.add("order"), items.add(second));
  }

  @PostMapping("/serializable")
  @IdempotentTransaction
  @Transactional(isolation = Isolation.SERIALIZABLE)
  String serializable() {
    return items.isolation();
  }

  /**
   * Shows a page, and writes as late as it can. The header Fails makes it fail after its commit.
   */
  @PostMapping("/form/{write}")
  @IdempotentTransaction
  ModelAndView form(@PathVariable("write") String write, HttpServletRequest request) {
    Item item = entities.createQuery("FROM items", Item.class).getSingleResult();
    switch (write) {
      case "flush" -> item.name = "changed";
      case "version" -> entities.lock(item, LockModeType.OPTIMISTIC_FORCE_INCREMENT);
      case "listener" -> events.publishEvent(new BeforeCommit(() -> item.name = "changed"));
      case "completion" ->
          TransactionSynchronizationManager.registerSynchronization(
              new TransactionSynchronization() {
                @Override
                public void beforeCompletion() {
                  jdbc.update("UPDATE items SET version = version + 1");
                }
              });
      case "apart" -> items.addApart();
      case "after" -> events.publishEvent(new AfterCommit());
      default -> {}
    }
    return new ModelAndView((_, _, response) -> {
      if (request.getHeader("Fails") != null) {
        throw new IllegalStateException("planned");
      }
      response.setContentType("text/html");
      response.getWriter().print("<form>" + UUID.randomUUID());
    });
  }

  @PostMapping("/trap/{trap}")
  @IdempotentTransaction
  Object handle(@PathVariable("trap") String trap, HttpServletRequest request) throws IOException {
    Item item = items.add("order");
    if (request.getHeader("Statement") != null) {
      jdbc.execute(request.getHeader("Statement"));
    }
    switch (trap) {
      case "renamed" -> item.name = "renamed";
      case "error_page" -> {
        var page = new ModelAndView((_, _, response) -> response.getWriter().print("refused"));
        page.setStatus(HttpStatus.CONFLICT);
        return page;
      }
      case "duplicate" -> items.add("order");
      case "caught_exception" -> ignoreFailure(items::fail);
      case "caught_sql" -> catchSqlError();
      case "caught_in_listener" -> events.publishEvent(new BeforeCommit(this::catchSqlError));
      case "closed" -> {
        ignoreFailure(() -> jdbc.execute("SELECT pg_terminate_backend(pg_backend_pid())"));
        jdbc.execute("SELECT");
      }
      case "closed_as_conflict" -> {
        try {
          jdbc.execute("SELECT pg_terminate_backend(pg_backend_pid())");
        } catch (RuntimeException error) {
          throw new DataIntegrityViolationException("planned", error);
        }
      }
      case "dry_run" -> TransactionAspectSupport.currentTransactionStatus().setRollbackOnly();
      case "apart" -> items.addApart();
      case "isolation" -> items.isolation();
      case "checked" -> throw new IOException("planned");
      case "missing" -> throw new ResponseStatusException(HttpStatus.NOT_FOUND);
      case "listeners" -> {
        events.publishEvent(new BeforeCommit(() -> items.add("before")));
        events.publishEvent(new AfterCommit());
      }
      case "failing_callback" ->
          TransactionSynchronizationManager.registerSynchronization(new FailingCallback());
      default -> {}
    }
    return switch (trap) {
      case "refused" -> ResponseEntity.badRequest().body("refused");
      case "redirect" -> new RedirectView("/done");
      case "callable" -> (Callable<String>) () -> "later";
      case "unwritable" -> new Unwritable();
      case "long" -> new byte[9 << 20];
      default -> item;
    };
  }

  /** The flush comes first, or it would be the one to notice the error. */
  private void catchSqlError() {
    entities.flush();
    ignoreFailure(() -> jdbc.execute("SELECT 1 / 0"));
  }

  private static void ignoreFailure(Runnable work) {
    try {
      work.run();
    } catch (RuntimeException error) {
      System.err.println("the handler goes on after " + error);
    }
  }

  /** Jackson calls the getter after the commit. */
  static final class Unwritable {
    public String getName() {
      throw new IllegalStateException("planned");
    }
  }

  private static final class FailingCallback implements TransactionSynchronization {
    @Override
    public void afterCommit() {
      throw new IllegalStateException("planned");
    }
  }
}
