package pgidempotency.spring;

import org.springframework.security.access.AccessDeniedException;
import org.springframework.security.core.AuthenticationException;

/**
 * Spring Security turns its exceptions, such as that of {@code PreAuthorize}, into responses only
 * after they have passed our filter. This class is loaded only if Spring Security is there.
 */
final class SecurityExceptions {
  private SecurityExceptions() {}

  static int statusOf(Throwable exception) {
    if (exception instanceof AuthenticationException) {
      return 401;
    }
    return exception instanceof AccessDeniedException ? 403 : 500;
  }
}
