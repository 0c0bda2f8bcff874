package shop;

import com.zaxxer.hikari.HikariDataSource;
import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import java.util.List;
import java.util.Map;
import javax.sql.DataSource;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Primary;
import org.springframework.context.annotation.Profile;
import org.springframework.core.annotation.Order;
import org.springframework.core.env.Environment;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.security.authentication.UsernamePasswordAuthenticationToken;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.context.SecurityContextHolder;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.authentication.AnonymousAuthenticationFilter;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.RestControllerAdvice;
import org.springframework.web.multipart.MaxUploadSizeExceededException;
import pgidempotency.AtMostOnceFilter;
import pgidempotency.Options;

/** An application that replaces many of Spring Boot's defaults, for boot_test.py. */
@Configuration
@Profile("own")
@RestControllerAdvice
class OwnSetUp {
  record Account(String password) {}

  @Bean
  HikariDataSource pool(Environment settings) {
    var pool = new HikariDataSource();
    pool.setJdbcUrl(settings.getProperty("spring.datasource.url"));
    pool.setUsername(settings.getProperty("spring.datasource.username"));
    pool.setMaximumPoolSize(3);
    return pool;
  }

  @Bean
  @Primary
  DataSource routing(HikariDataSource pool) {
    var routing =
        new AbstractRoutingDataSource() {
          @Override
          protected Object determineCurrentLookupKey() {
            return null;
          }
        };
    routing.setTargetDataSources(Map.of());
    routing.setDefaultTargetDataSource(pool);
    return routing;
  }

  @Bean
  FilterRegistrationBean<AtMostOnceFilter> ownFilter(HikariDataSource pool) {
    var registration = new FilterRegistrationBean<>(new AtMostOnceFilter(pool, new Options()));
    registration.setOrder(1);
    return registration;
  }

  @Bean
  FilterRegistrationBean<Filter> outerTransaction(PlatformTransactionManager transactions) {
    Filter filter =
        (in, out, chain) -> {
          var transaction = transactions.getTransaction(null);
          chain.doFilter(in, out);
          transactions.commit(transaction);
        };
    var registration = new FilterRegistrationBean<>(filter);
    registration.addUrlPatterns("/form");
    registration.setOrder(0);
    return registration;
  }

  @Bean
  @Order(0)
  SecurityFilterChain tokens(HttpSecurity http) throws Exception {
    Filter signIn =
        (in, out, chain) -> {
          Object user = userOf(((HttpServletRequest) in).getHeader("User"));
          var token = new UsernamePasswordAuthenticationToken(user, null, List.of());
          SecurityContextHolder.getContext().setAuthentication(token);
          chain.doFilter(in, out);
        };
    return http.securityMatcher(request -> request.getHeader("User") != null)
        .addFilterBefore(signIn, AnonymousAuthenticationFilter.class)
        .exceptionHandling(errors ->
            errors.accessDeniedHandler((request, response, denial) -> {
              response.setStatus(403);
              response.getWriter().print("only for buyers");
            }))
        .csrf(csrf -> csrf.disable())
        .build();
  }

  private static Object userOf(String header) {
    return switch (header) {
      case "object" -> new Object();
      case "record" -> new Account("made-up-password");
      default -> header;
    };
  }

  @ExceptionHandler
  ResponseEntity<String> tooLarge(MaxUploadSizeExceededException error) {
    return ResponseEntity.status(422).body("choose a smaller file");
  }
}
