package pgidempotency.spring;

import java.sql.SQLException;
import javax.sql.DataSource;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import pgidempotency.AtMostOnceFilter;
import pgidempotency.Options;

/**
 * Registers {@link AtMostOnceFilter}, unless the application has such a bean. The filter uses the
 * application's {@link Options} bean if there is one, and adds the {@link IdempotencyProperties}.
 *
 * <p>The filter gets its own pool, which copies your Hikari settings and follows rotated
 * credentials. To choose the filter's paths, inject its bean into a {@code FilterRegistrationBean}.
 * A filter that you construct yourself ignores all properties except {@code one-time-secret}.
 *
 * <p>The filter needs the variable {@code IDEMPOTENCY_SECRET} or the property {@code
 * idempotency.secret}, or the application does not start. If you use only {@link
 * pgidempotency.Message}, set {@code idempotency.enabled=false} instead.
 *
 * <p>In tests, a profile with H2 needs {@code idempotency.enabled=false}. With MockMvc, use a new
 * key in each test, because keys survive the rollback of a transactional test. The filter does not
 * compare {@code .file()}, or {@code .param()} without a content type.
 */
@AutoConfiguration
@ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
@ConditionalOnProperty(name = "idempotency.enabled", matchIfMissing = true)
@ConditionalOnMissingBean(AtMostOnceFilter.class)
@EnableConfigurationProperties(IdempotencyProperties.class)
@Import(BootFramework.class)
public final class IdempotencyAutoConfiguration {
  IdempotencyAutoConfiguration() {}

  @Bean
  KeyPool idempotencyKeyPool(ObjectProvider<DataSource> pools, IdempotencyProperties properties)
      throws SQLException {
    return KeyPool.like(pools.getIfUnique(), properties.poolSize());
  }

  @Bean
  @ConditionalOnProperty("idempotency.order")
  FilterRegistrationBean<AtMostOnceFilter> idempotencyFilterOrder(
      AtMostOnceFilter filter, IdempotencyProperties properties) {
    var registration = new FilterRegistrationBean<>(filter);
    registration.setOrder(properties.order());
    return registration;
  }

  /** Without an order, the filter runs last, after Spring Security has authenticated. */
  @Bean
  AtMostOnceFilter idempotencyFilter(
      KeyPool pool,
      IdempotencyProperties properties,
      ObjectProvider<Options> ownOptions,
      BootFramework framework) {
    Options options = ownOptions.getIfAvailable(Options::new);
    if (IdempotencyProperties.isOwnSecret(properties.secret())) {
      options.secret(resolved(properties.secret()));
    }
    properties.exclude().forEach(route -> options.exclude(Route.parse(route)));
    properties.oneTimeSecret().forEach(route -> options.oneTimeSecret(Route.parse(route)));
    properties
        .temporaryStatuses()
        .forEach(status -> options.temporaryStatuses(any -> true, status));
    properties.keyRequired().forEach(route -> options.keyRequired(Route.parse(route)));
    properties.ttl().forEach((route, ttl) -> options.ttl(Route.parse(route), ttl));
    if (properties.bodyLimit() != null) {
      options.bodyLimit(properties.bodyLimit().toBytes());
    }
    framework.notePropertiesAppliedTo(options);
    return new AtMostOnceFilter(pool.connections(), options);
  }

  /** Spring leaves a placeholder without a value as it is, and its text would become the secret. */
  private static String resolved(String secret) {
    if (secret.contains("${")) {
      throw new IllegalStateException(
          "The property idempotency.secret has a placeholder whose value is not set.");
    }
    return secret;
  }
}
