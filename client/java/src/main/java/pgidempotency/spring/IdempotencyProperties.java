package pgidempotency.spring;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.util.StringUtils;
import org.springframework.util.unit.DataSize;

/**
 * The properties below {@code idempotency}. A route is a path pattern of Spring, with or without a
 * method, such as {@code POST /tokens} or {@code /webhooks/**}. An unknown name is an error at
 * startup, since a misspelt {@code one-time-secret} would replay secrets.
 *
 * @param enabled whether the filter is registered
 * @param secret the secret that seals the stored responses, in place of {@code IDEMPOTENCY_SECRET}
 * @param exclude the routes that the filter ignores
 * @param oneTimeSecret the routes whose responses stay out of the database
 * @param temporaryStatuses the error statuses that free the key on all routes, so a retry runs
 * @param bodyLimit the longest body of a request with a key, or null for the default
 * @param poolSize the number of connections that the filter may open
 * @param keyRequired the routes on which a user's write without a key gets a 400
 * @param ttl how long keys are kept, by route
 * @param order the filter's order, or null to run it last
 */
@ConfigurationProperties(prefix = "idempotency", ignoreUnknownFields = false)
public record IdempotencyProperties(
    @DefaultValue("true") boolean enabled,
    String secret,
    @DefaultValue List<String> exclude,
    @DefaultValue List<String> oneTimeSecret,
    @DefaultValue List<Integer> temporaryStatuses,
    DataSize bodyLimit,
    @DefaultValue("4") int poolSize,
    @DefaultValue List<String> keyRequired,
    @DefaultValue Map<String, Duration> ttl,
    Integer order) {

  /**
   * Whether the application has set the property {@code secret}. Spring also binds the variable
   * IDEMPOTENCY_SECRET to it, which must not replace the secret of an {@code Options} bean.
   */
  static boolean isOwnSecret(String secret) {
    return StringUtils.hasText(secret) && !secret.equals(System.getenv("IDEMPOTENCY_SECRET"));
  }

  /** Shows no values, because one of them is the secret. */
  @Override
  public String toString() {
    return "IdempotencyProperties";
  }
}
