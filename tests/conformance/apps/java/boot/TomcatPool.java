package atomic;

import com.zaxxer.hikari.HikariDataSource;
import org.apache.tomcat.jdbc.pool.DataSource;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Primary;
import org.springframework.context.annotation.Profile;
import org.springframework.core.env.Environment;
import pgidempotency.AtMostOnceFilter;
import pgidempotency.Options;

/** Gives the handlers Tomcat's pool, in which a lost connection does not count as closed. */
@Configuration(proxyBeanMethods = false)
@Profile("tomcat_pool")
class TomcatPool {
  @Bean
  @Primary
  DataSource handlers(Environment settings) {
    var pool = new DataSource();
    pool.setDriverClassName("org.postgresql.Driver");
    pool.setUrl(settings.getProperty("spring.datasource.url"));
    pool.setUsername(settings.getProperty("spring.datasource.username"));
    pool.setTestOnBorrow(true);
    pool.setValidationInterval(0);
    return pool;
  }

  @Bean
  HikariDataSource keys(Environment settings) {
    var pool = new HikariDataSource();
    pool.setJdbcUrl(settings.getProperty("spring.datasource.url"));
    pool.setUsername(settings.getProperty("spring.datasource.username"));
    pool.setMaximumPoolSize(2);
    return pool;
  }

  @Bean
  AtMostOnceFilter filter(HikariDataSource keys, Options options) {
    return new AtMostOnceFilter(keys, options);
  }
}
