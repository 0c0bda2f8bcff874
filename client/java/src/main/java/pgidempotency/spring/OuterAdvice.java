package pgidempotency.spring;

import java.lang.System.Logger.Level;
import java.lang.reflect.Method;
import java.util.List;
import java.util.Set;
import org.aopalliance.aop.Advice;
import org.springframework.aop.Advisor;
import org.springframework.aop.BeforeAdvice;
import org.springframework.aop.PointcutAdvisor;
import org.springframework.aop.aspectj.AbstractAspectJAdvice;
import org.springframework.core.annotation.MergedAnnotations;

/** Warns about advice that encloses the commit without a key, but ends before it with a key. */
final class OuterAdvice {
  private static final System.Logger LOGGER = System.getLogger("pgidempotency");
  private static final System.Logger ASPECT_LOGGER = System.getLogger("pgidempotency.aspects");
  // Their security checks, retries and metrics do not depend on the time of the commit.
  private static final List<String> LIBRARIES =
      List.of(
          "org.springframework.",
          "io.github.resilience4j.",
          "io.micrometer.",
          "io.opentelemetry.",
          "io.sentry.");
  private static final String WARNING =
      "%s runs outside of the transaction of %s.%s, so with a key it ends before the commit. If it"
          + " holds a lock, take that lock in the transaction (SELECT FOR UPDATE or"
          + " pg_advisory_xact_lock), or in a filter before AtMostOnceFilter. Ignore this warning"
          + " if the advice holds no lock and needs no committed rows. To silence it, set"
          + " logging.level.pgidempotency.aspects=error.";
  private static final String RETRY_WARNING =
      "%s.%s is retried after an exception, but with a key its transaction has failed by then, so"
          + " the request gets a 500. Remove the retry, and let the client repeat the request.";
  private static final Set<String> RETRY_ANNOTATIONS = Set.of("Retry", "Retryable");

  private OuterAdvice() {}

  static void warnAbout(List<Advisor> advisors, Method method, Class<?> type) {
    if (MergedAnnotations.from(method).stream()
        .anyMatch(found -> RETRY_ANNOTATIONS.contains(found.getType().getSimpleName()))) {
      LOGGER.log(Level.WARNING, RETRY_WARNING.formatted(type.getName(), method.getName()));
    }
    for (Advisor advisor : advisors) {
      String name = nameOf(advisor.getAdvice());
      if (appliesTo(advisor, method, type)
          && !(advisor.getAdvice() instanceof BeforeAdvice)
          && mayHoldLock(name)) {
        ASPECT_LOGGER.log(Level.WARNING, WARNING.formatted(name, type.getName(), method.getName()));
      }
    }
  }

  private static boolean mayHoldLock(String name) {
    return name.contains("Concurrency") // Spring's @ConcurrencyLimit(1) is a lock
        || LIBRARIES.stream().noneMatch(name::startsWith);
  }

  private static boolean appliesTo(Advisor advisor, Method method, Class<?> type) {
    return !(advisor instanceof PointcutAdvisor selective)
        || selective.getPointcut().getMethodMatcher().matches(method, type);
  }

  private static String nameOf(Advice advice) {
    return advice instanceof AbstractAspectJAdvice aspect
        ? aspect.getAspectJAdviceMethod().getDeclaringClass().getName()
        : advice.getClass().getName();
  }
}
