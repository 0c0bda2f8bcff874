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
import org.springframework.aop.support.NameMatchMethodPointcutAdvisor;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.annotation.*;
import org.springframework.core.MethodParameter;
import org.springframework.dao.*;
import org.springframework.http.*;
import org.springframework.http.converter.HttpMessageConverter;
import org.springframework.http.server.*;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.*;
import org.springframework.transaction.event.*;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.*;
import org.springframework.web.multipart.MultipartFile;
import org.springframework.web.servlet.mvc.method.annotation.ResponseBodyAdvice;
import pgidempotency.spring.IdempotentTransaction;

@Profile("jpa")
@RestController
class Surroundings {
  record Order(String how, Item item) {}

  record Queued() {}

  record Uploaded(MultipartFile file) {}

  @PersistenceContext EntityManager entities;
  @Autowired Items items;
  @Autowired JdbcTemplate jdbc;
  @Autowired TransactionTemplate transactions;
  @Autowired ApplicationEventPublisher events;

  @Bean
  @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
  static Advisor outerAdvisor() {
    MethodInterceptor advice = call -> ((Surroundings) call.getThis()).fallBack(call);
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
    @PersistenceContext EntityManager entities;

    @Around("execution(* atomic.Surroundings.surrounded(..))")
    Object change(ProceedingJoinPoint call) throws Throwable {
      if (call.getArgs()[0].equals("inner_retry")) {
        try {
          return call.proceed();
        } catch (DuplicateKeyException first) {
          return call.proceed(new Object[] {"again", "SELECT"});
        }
      }
      if (call.getArgs()[0].equals("inner_dry_run")) {
        TransactionAspectSupport.currentTransactionStatus().setRollbackOnly();
      }
      var order = (Order) call.proceed();
      if (order.how().equals("inner")) {
        order.item().name = "changed";
      } else if (order.how().equals("inner_query")) {
        order.item().name = "flushed";
        entities.createQuery("FROM items", Item.class).getResultList();
      }
      return order;
    }
  }

  @Profile("jpa")
  @RestControllerAdvice(assignableTypes = Surroundings.class)
  static class ResponseAdvice implements ResponseBodyAdvice<Object> {
    @Autowired Items items;
    @Autowired TransactionTemplate transactions;

    @Override
    public boolean supports(MethodParameter result, Class<? extends HttpMessageConverter<?>> by) {
      return true;
    }

    @Override
    public Object beforeBodyWrite(
        Object body,
        MethodParameter result,
        MediaType type,
        Class<? extends HttpMessageConverter<?>> converter,
        ServerHttpRequest in,
        ServerHttpResponse out) {
      if (body instanceof Order order && order.how().equals("mask")) {
        order.item().name = "*****";
      } else if (body instanceof Order order && order.how().equals("audit")) {
        transactions.executeWithoutResult(status -> items.add("audit"));
      }
      return body;
    }
  }

  @PostMapping("/around/{how}")
  @IdempotentTransaction
  Object surrounded(@PathVariable("how") String how, @RequestHeader("Statement") String statement) {
    Item item = items.add(how.equals("again") ? how : "order");
    if (statement.equals("throw")) { // unlike an SQL error, this leaves the connection usable
      throw new DuplicateKeyException("planned");
    }
    jdbc.execute(statement);
    return new Order(how, item);
  }

  private Object fallBack(MethodInvocation call) throws Throwable {
    String how = (String) call.getArguments()[0];
    if (how.equals("late_thread")) {
      proceedOnAnotherThread(call);
      throw new IllegalStateException("The time limit has passed.");
    }
    try {
      return call.proceed();
    } catch (RuntimeException error) {
      if (!how.startsWith("fallback")) {
        throw error;
      }
      return queue(how);
    }
  }

  private static void proceedOnAnotherThread(MethodInvocation call) {
    Runnable handler =
        () -> {
          try {
            call.proceed();
          } catch (Throwable error) {
            throw new IllegalStateException(error);
          }
        };
    CompletableFuture.runAsync(handler).join();
  }

  @ExceptionHandler({DuplicateKeyException.class, PessimisticLockingFailureException.class})
  ResponseEntity<String> handle(HttpServletRequest request) {
    String path = request.getRequestURI();
    if (path.contains("redirect")) {
      return ResponseEntity.status(303).header("Location", "/").body(queue(path));
    }
    return ResponseEntity.status(path.contains("handler") ? 202 : 200).body(queue(path));
  }

  private String queue(String how) {
    if (how.endsWith("_jdbc")) {
      jdbc.execute("INSERT INTO items VALUES (gen_random_uuid(), 'queued', 0)");
    } else if (how.endsWith("_jpa")) {
      transactions.executeWithoutResult(status -> items.add("queued"));
    } else if (how.endsWith("_event")) {
      transactions.executeWithoutResult(status -> events.publishEvent(new Queued()));
    }
    return "queued";
  }

  @TransactionalEventListener(phase = TransactionPhase.BEFORE_COMMIT)
  void onQueued(Queued event) {
    queue("listener_jdbc");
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
