package pgidempotency.spring;

import javax.sql.DataSource;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabaseBuilder;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.web.bind.annotation.PostMapping;

/** Calls a handler on HSQLDB, as an application's tests do, for transaction_test.py. */
@EnableTransactionManagement
class EmbeddedDatabase {
  public static void main(String[] arguments) {
    try (var context =
        new AnnotationConfigApplicationContext(EmbeddedDatabase.class, AtomicMethods.class)) {
      context.getBean(EmbeddedDatabase.class).post();
    }
  }

  @Bean
  static DataSource database() {
    return new EmbeddedDatabaseBuilder().build();
  }

  @Bean
  static JdbcTransactionManager transactions(DataSource database) {
    return new JdbcTransactionManager(database);
  }

  @PostMapping
  @IdempotentTransaction
  void post() {}
}
