package pgidempotency.spring;

import java.util.concurrent.CompletableFuture;
import javax.sql.DataSource;
import org.springframework.beans.factory.BeanCreationException;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.transaction.annotation.*;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody;

/** Starts Spring with each of these handlers, and prints why it fails, for transaction_test.py. */
final class WrongHandlers {
  public static void main(String[] arguments) {
    for (Class<?> handler : WrongHandlers.class.getDeclaredClasses()) {
      try {
        new AnnotationConfigApplicationContext(Transactions.class, AtomicMethods.class, handler)
            .close();
      } catch (BeanCreationException refusal) {
        System.out.println(refusal.getCause().getMessage());
      }
    }
  }

  static class Future {
    @PostMapping
    @IdempotentTransaction
    CompletableFuture<String> post() {
      return null;
    }
  }

  static class Stream {
    @PostMapping
    @IdempotentTransaction
    ResponseEntity<StreamingResponseBody> post() {
      return null;
    }
  }

  static class Service {
    @IdempotentTransaction
    void post() {}
  }

  static class Private {
    @PostMapping
    @IdempotentTransaction
    private void post() {}
  }

  static class ReadOnly {
    @PostMapping
    @IdempotentTransaction
    @Transactional(readOnly = true)
    void post() {}
  }

  static class Apart {
    @PostMapping
    @IdempotentTransaction
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    void post() {}
  }

  @Transactional(isolation = Isolation.SERIALIZABLE)
  static class StrictClass {
    @PostMapping
    @IdempotentTransaction
    void post() {}
  }

  @Transactional(isolation = Isolation.SERIALIZABLE)
  static class AcceptedOverride {
    @PostMapping
    @IdempotentTransaction
    @Transactional
    void post() {}
  }

  @Transactional(isolation = Isolation.READ_COMMITTED, readOnly = true)
  static class AcceptedLevel {
    @PostMapping
    @IdempotentTransaction
    void post() {}
  }

  @Transactional(isolation = Isolation.SERIALIZABLE)
  static class AcceptedDefault {
    @Bean
    static DataSource strictPool() {
      return new DriverManagerDataSource("jdbc:hsqldb:mem:strict;hsqldb.tx_level=serializable");
    }

    @PostMapping
    @IdempotentTransaction
    void post() {}
  }

  @Transactional(isolation = Isolation.REPEATABLE_READ, readOnly = true)
  static class AcceptedSnapshot {
    @PostMapping
    @IdempotentTransaction
    void post() {}
  }

  static class OtherManager {
    @PostMapping
    @IdempotentTransaction
    @Transactional("other")
    void post() {}
  }
}

@EnableTransactionManagement
class Transactions {}
