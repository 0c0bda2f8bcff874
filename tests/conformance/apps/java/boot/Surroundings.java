// Code that runs around a handler's transaction, for client/java/tests/transaction_test.py.
package atomic;

import atomic.Traps.Item;
import atomic.Traps.Items;
import jakarta.persistence.*;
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
import org.springframework.dao.*;
import org.springframework.http.*;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.*;
import org.springframework.transaction.event.TransactionalEventListener;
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
  @Autowired ApplicationEventPublisher events;

  @Bean
  @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
  static Advisor outerAdvisor() {
    MethodInterceptor advice = call -> call.proceed();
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
    Object passOn(ProceedingJoinPoint call) throws Throwable {
      return call.proceed();
    }
  }

  @PostMapping("/fallback")
  @IdempotentTransaction
  Object surrounded() {
    throw new UnsupportedOperationException("planned");
  }

  @ExceptionHandler(UnsupportedOperationException.class)
  ResponseEntity<String> queue() {
    return ResponseEntity.accepted().body("queued");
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
