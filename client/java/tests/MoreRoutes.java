package shop;

import com.zaxxer.hikari.HikariDataSource;
import java.io.IOException;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.springframework.context.annotation.Configuration;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.security.access.prepost.PreAuthorize;
import org.springframework.security.authentication.BadCredentialsException;
import org.springframework.security.config.annotation.method.configuration.EnableMethodSecurity;
import org.springframework.transaction.annotation.Isolation;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.multipart.MultipartFile;
import org.springframework.web.servlet.View;
import org.springframework.web.servlet.view.RedirectView;
import pgidempotency.Message;

/** The routes that boot_test.py adds to the example. */
@RestController
public class MoreRoutes {
  @Configuration
  @EnableMethodSecurity
  static class MethodSecurity {}

  private final Shop shop;
  private final HikariDataSource pool;

  MoreRoutes(Shop shop, HikariDataSource pool) {
    this.shop = shop;
    this.pool = pool;
  }

  @PostMapping("/credentials")
  public void rotate(@RequestParam String role, @RequestParam String password) {
    pool.getHikariConfigMXBean().setUsername(role);
    pool.getHikariConfigMXBean().setPassword(password);
    pool.getHikariPoolMXBean().softEvictConnections();
  }

  @PostMapping({"/tokens", "/users/{id}/password", "/webhooks/mail"})
  public Map<String, Object> order() {
    return shop.addOrder(new Shop.Order("A"));
  }

  /** A consumer as in docs/external.md. Returns the isolation level of each run of its work. */
  @PostMapping("/consume")
  @Transactional(rollbackFor = Exception.class, isolation = Isolation.SERIALIZABLE)
  public List<String> consume(@RequestParam String id) throws SQLException {
    var levels = new ArrayList<String>();
    var jdbc = new JdbcTemplate(pool);
    Connection connection = DataSourceUtils.getConnection(pool);
    var message = new Message("billing", id, Duration.ofDays(30));
    message.handleOnce(
        connection,
        () -> levels.add(jdbc.queryForObject("SHOW transaction_isolation", String.class)));
    return levels;
  }

  @PostMapping("/future")
  public CompletableFuture<String> future() {
    return CompletableFuture.supplyAsync(() -> "later");
  }

  @PostMapping("/upload")
  public String upload(@RequestParam MultipartFile file, @RequestParam String title)
      throws IOException {
    return title + file.getBytes().length;
  }

  @RequestMapping("/field")
  public String field(@RequestParam String a) {
    return a;
  }

  @RequestMapping("/form")
  public String form(@RequestBody String form) {
    return form;
  }

  @PostMapping("/redirect")
  public View redirect() {
    return new RedirectView("/thanks");
  }

  @PostMapping("/forbidden")
  @PreAuthorize("hasRole('ADMIN')")
  public void forbidden() {}

  @PostMapping("/broken")
  public void broken() {
    throw new IllegalStateException("planned");
  }

  @PostMapping("/unauthorized")
  public void unauthorized() {
    throw new BadCredentialsException("planned");
  }
}
