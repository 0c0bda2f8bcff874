package shop;

import java.util.Map;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.http.HttpStatus;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.security.config.Customizer;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.ResponseStatus;
import org.springframework.web.bind.annotation.RestController;
import pgidempotency.Options;

/**
 * A shop whose orders can be retried. After {@code mvn install} in the folder above, create the
 * database {@code shop}, and run these commands in this folder. The third one logs the password.
 *
 * <pre>
 * ../../../migrations/migrate template --schema idempotency \
 *   >src/main/resources/db/migration/R__pg_idempotency.sql
 * export IDEMPOTENCY_SECRET=$(openssl rand -hex 32)
 * mvn spring-boot:run
 * curl -i -u user -H 'Idempotency-Key: order-1' --json '{"sku": "A"}' localhost:8080/orders
 * </pre>
 */
@SpringBootApplication
@RestController
public class Shop {
  record Order(String sku) {}

  private final JdbcClient database;

  Shop(JdbcClient database) {
    this.database = database;
  }

  public static void main(String[] arguments) {
    SpringApplication.run(Shop.class, arguments);
  }

  @PostMapping("/orders")
  @ResponseStatus(HttpStatus.CREATED)
  Map<String, Object> addOrder(@RequestBody Order order) {
    String sql = "INSERT INTO orders (sku) VALUES (?) RETURNING *";
    return database.sql(sql).param(order.sku()).query().singleRow();
  }

  /** This API is not for browsers, so it has no CSRF token. */
  @Bean
  SecurityFilterChain security(HttpSecurity http) throws Exception {
    return http.authorizeHttpRequests(requests -> requests.anyRequest().authenticated())
        .httpBasic(Customizer.withDefaults())
        .csrf(csrf -> csrf.disable())
        .build();
  }

  @Bean
  Options idempotencyOptions() {
    return new Options().onEvent(event -> System.err.println(event));
  }
}
