package pgidempotency;

import jakarta.servlet.http.HttpServletRequest;
import java.security.Principal;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.function.ToIntFunction;

/**
 * The options of {@link AtMostOnceFilter}. In Spring Boot, make them a bean.
 *
 * <pre>{@code
 * new Options()
 *     .exclude(request -> request.getRequestURI().startsWith("/webhooks/"))
 *     .onEvent(event -> System.err.println(event));
 * }</pre>
 */
public final class Options {
  Function<HttpServletRequest, String> principal = Options::nameOfPrincipal;
  boolean hasOwnPrincipal;
  Function<HttpServletRequest, String> tenant = request -> null;
  boolean hasTenants;
  String secret;
  long bodyLimit = 2L << 30;
  Predicate<HttpServletRequest> exclude = request -> false;
  Predicate<HttpServletRequest> oneTimeSecret = request -> false;
  Predicate<HttpServletRequest> keyRequired = request -> false;
  final Map<Duration, Predicate<HttpServletRequest>> ttls = new HashMap<>();
  final Map<Integer, Predicate<HttpServletRequest>> temporaryStatuses = new HashMap<>();
  ToIntFunction<Throwable> statusOfException = exception -> 500;
  Consumer<Event> onEvent = event -> {};

  /** Makes options that protect every write with a key from an authenticated user. */
  public Options() {}

  private static String nameOfPrincipal(HttpServletRequest request) {
    Principal user = request.getUserPrincipal();
    return user == null ? null : user.getName();
  }

  /**
   * Sets the function that identifies a request's user, so that two users with the same key never
   * get each other's response. The default is the name of {@code getUserPrincipal()}.
   *
   * @param userId returns the user's id. If that is null or empty, the request is not protected.
   * @return these options
   */
  public Options principal(Function<HttpServletRequest, String> userId) {
    principal = Objects.requireNonNull(userId);
    hasOwnPrincipal = true;
    return this;
  }

  /**
   * Sets the function that identifies a request's tenant, so that users with the same id in
   * different tenants have separate keys. Keys that were stored without a tenant no longer match.
   *
   * @param tenantId returns the tenant's id, or null if there is none. An empty id is a tenant too.
   * @return these options
   */
  public Options tenant(Function<HttpServletRequest, String> tenantId) {
    tenant = Objects.requireNonNull(tenantId);
    hasTenants = true;
    return this;
  }

  /**
   * Sets the secret that seals the stored responses and keys the fingerprints, so that the database
   * reveals no token and no password. The default is the environment variable {@code
   * IDEMPOTENCY_SECRET}. Every process needs the same, lasting value, such as one from {@code
   * openssl rand -hex 32}.
   *
   * @param secrets one secret of at least 32 bytes, or several with commas between them. The first
   *     seals new keys, and all continue existing ones. If it is null or empty, the default
   *     applies.
   * @return these options
   */
  public Options secret(String secrets) {
    secret = secrets;
    return this;
  }

  /**
   * Sets the longest body that a request with a key may have. A longer body gets a 413. The default
   * is 2 GiB. A body above 1 MiB is buffered in a temporary file.
   *
   * @param bytes the longest body
   * @return these options
   * @throws IllegalArgumentException if the limit is not positive
   */
  public Options bodyLimit(long bytes) {
    if (bytes <= 0) {
      throw new IllegalArgumentException("bodyLimit has to be positive, but is " + bytes);
    }
    bodyLimit = bytes;
    return this;
  }

  /**
   * Adds routes that the filter ignores, such as webhooks.
   *
   * @param routes tells whether a request goes to one of them
   * @return these options
   */
  public Options exclude(Predicate<HttpServletRequest> routes) {
    exclude = exclude.or(routes);
    return this;
  }

  /**
   * Adds routes whose response may be shown only once, such as a new token. That response is not
   * even stored in sealed form, so the retry of a success gets a 409.
   *
   * @param routes tells whether a request goes to one of them
   * @return these options
   */
  public Options oneTimeSecret(Predicate<HttpServletRequest> routes) {
    oneTimeSecret = oneTimeSecret.or(routes);
    return this;
  }

  /**
   * Adds routes on which a user's write without a key gets a 400, and a key without a user a 401.
   *
   * @param routes tells whether a request goes to one of them
   * @return these options
   */
  public Options keyRequired(Predicate<HttpServletRequest> routes) {
    keyRequired = keyRequired.or(routes);
    return this;
  }

  /**
   * Sets how long the keys of some routes are kept, in place of the setting {@code
   * idempotency.key_ttl}. If several calls match a request, the longest time applies.
   *
   * @param routes tells whether a request goes to one of them
   * @param ttl the life of a key
   * @return these options
   * @throws IllegalArgumentException if the time is less than a second
   */
  public Options ttl(Predicate<HttpServletRequest> routes, Duration ttl) {
    if (ttl.toSeconds() < 1) {
      throw new IllegalArgumentException("ttl has to be at least a second, but is " + ttl);
    }
    ttls.merge(ttl, routes, Predicate::or);
    return this;
  }

  /**
   * Adds error statuses that free the key and are never stored. The retry then runs, even if the
   * handler has written. If you list 500, an exception frees the key too.
   *
   * @param routes tells whether the statuses are temporary for a request
   * @param statuses each from 400 to 599
   * @return these options
   * @throws IllegalArgumentException if a status is not an error
   */
  public Options temporaryStatuses(Predicate<HttpServletRequest> routes, int... statuses) {
    for (int status : statuses) {
      if (status < 400 || status > 599) {
        throw new IllegalArgumentException(
            "temporaryStatuses have to be from 400 to 599, but one is " + status);
      }
      temporaryStatuses.merge(status, routes, Predicate::or);
    }
    return this;
  }

  /**
   * Names the exceptions that an earlier filter turns into a 4xx, so that they do not count as
   * unknown outcomes. The exception still goes on to that filter, and a retry gets the container's
   * error page for the status. In Spring Boot, Spring Security's exceptions are known already.
   *
   * @param status returns the 4xx for an exception or for one of its causes, and otherwise 500
   * @return these options
   */
  public Options statusOfException(ToIntFunction<Throwable> status) {
    Objects.requireNonNull(status);
    ToIntFunction<Throwable> earlier = statusOfException;
    statusOfException =
        exception -> Math.min(earlier.applyAsInt(exception), status.applyAsInt(exception));
    return this;
  }

  /**
   * Adds a callback for metrics and alerts. Its exceptions are only logged.
   *
   * @param callback is called from many threads, and should return quickly
   * @return these options
   */
  public Options onEvent(Consumer<Event> callback) {
    onEvent = onEvent.andThen(callback);
    return this;
  }
}
