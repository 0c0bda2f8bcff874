package pgidempotency.spring;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import java.util.function.BiPredicate;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopInfrastructureBean;
import org.springframework.aop.support.AopUtils;
import org.springframework.aop.support.StaticMethodMatcherPointcutAdvisor;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.http.HttpEntity;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.annotation.AnnotationTransactionAttributeSource;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.interceptor.TransactionAttribute;
import org.springframework.transaction.interceptor.TransactionAttributeSource;
import org.springframework.util.ReflectionUtils;
import org.springframework.util.StringUtils;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.context.request.async.DeferredResult;
import org.springframework.web.context.request.async.WebAsyncTask;
import org.springframework.web.servlet.DispatcherServlet;
import org.springframework.web.servlet.mvc.method.annotation.ResponseBodyEmitter;
import org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody;

/**
 * Checks each use of {@link IdempotentTransaction} at startup, and adds {@link AtomicAdvice} to the
 * proxies that Spring has made. Advice that is added last runs inside the transaction.
 */
@AutoConfiguration
@ConditionalOnClass({DispatcherServlet.class, JdbcTemplate.class})
final class AtomicMethods implements BeanPostProcessor {
  private static final List<Class<?>> ASYNCHRONOUS =
      List.of(
          Callable.class,
          CompletionStage.class,
          DeferredResult.class,
          Future.class,
          ResponseBodyEmitter.class,
          StreamingResponseBody.class,
          WebAsyncTask.class);

  private final TransactionAttributeSource source = new AnnotationTransactionAttributeSource(false);
  private final AtomicAdvice advice;

  AtomicMethods(ObjectProvider<DataSource> pools) {
    advice = new AtomicAdvice(pools);
  }

  private TransactionAttribute definitionOf(Method method, Class<?> type) {
    return source.getTransactionAttribute(method, type);
  }

  @Override
  public Object postProcessAfterInitialization(Object bean, String name) {
    if (bean instanceof Advised proxy
        && !proxy.isFrozen()
        && !(bean instanceof AopInfrastructureBean)) {
      Class<?> type = AopUtils.getTargetClass(bean);
      ReflectionUtils.doWithMethods(
          type, method -> check(method, type), method -> isAnnotated(method, type));
      advise(proxy, 0, AtomicMethods::isAnnotated, advice::runAdvice);
      advise(proxy, proxy.getAdvisorCount(), AtomicMethods::isAnnotated, advice::runHandler);
      advise(
          proxy,
          proxy.getAdvisorCount(),
          this::hasIsolation,
          call ->
              advice.runService(call, definitionOf(call.getMethod(), type).getIsolationLevel()));
    }
    return bean;
  }

  private static void advise(
      Advised proxy,
      int place,
      BiPredicate<Method, Class<?>> methods,
      MethodInterceptor interceptor) {
    @SuppressWarnings("serial")
    var advisor =
        new StaticMethodMatcherPointcutAdvisor(interceptor) {
          @Override
          public boolean matches(Method method, Class<?> type) {
            return methods.test(method, type);
          }
        };
    if (AopUtils.canApply(advisor.getPointcut(), AopUtils.getTargetClass(proxy))) {
      proxy.addAdvisor(place, advisor);
    }
  }

  private static boolean isAnnotated(Method method, Class<?> type) {
    return AnnotatedElementUtils.hasAnnotation(
        AopUtils.getMostSpecificMethod(method, type), IdempotentTransaction.class);
  }

  private boolean hasIsolation(Method method, Class<?> type) {
    TransactionAttribute definition = definitionOf(method, type);
    return definition != null
        && definition.getIsolationLevel() != TransactionAttribute.ISOLATION_DEFAULT;
  }

  private void check(Method declared, Class<?> type) {
    Method method = AopUtils.getMostSpecificMethod(declared, type);
    TransactionAttribute definition = definitionOf(method, type);
    int beyondProxies = Modifier.PRIVATE | Modifier.FINAL | Modifier.STATIC;
    refuseIf(
        !AnnotatedElementUtils.hasAnnotation(method, RequestMapping.class),
        method,
        "has no request mapping");
    refuseIf((method.getModifiers() & beyondProxies) != 0, method, "is private, final or static");
    refuseIf(isAsynchronous(method), method, "is asynchronous");
    refuseIf(definition.isReadOnly(), method, "is read-only");
    refuseIf(
        definition.getPropagationBehavior() != TransactionAttribute.PROPAGATION_REQUIRED,
        method,
        "has a propagation other than REQUIRED");
    refuseIf(StringUtils.hasText(definition.getQualifier()), method, "names a transaction manager");
    refuseIf(
        hidesStricterIsolation(method, definition),
        method,
        "would lose the isolation level of its class."
            + " Repeat the class's @Transactional on the method");
  }

  /** Our annotation is a @Transactional on the method, so Spring ignores that of the class. */
  private boolean hidesStricterIsolation(Method method, TransactionAttribute definition) {
    Transactional ofClass =
        AnnotatedElementUtils.findMergedAnnotation(method.getDeclaringClass(), Transactional.class);
    return ofClass != null
        && !ofClass.readOnly() // which cannot be meant for a method that writes
        && ofClass.isolation().value() > TransactionAttribute.ISOLATION_READ_COMMITTED
        && definition.getIsolationLevel() == TransactionAttribute.ISOLATION_DEFAULT
        && !method.isAnnotationPresent(Transactional.class)
        && !advice.poolHasIsolation(ofClass.isolation().value());
  }

  private static boolean isAsynchronous(Method method) {
    ResolvableType returned = ResolvableType.forMethodReturnType(method);
    Class<?> body = returned.as(HttpEntity.class).getGeneric().resolve(returned.toClass());
    return ASYNCHRONOUS.stream().anyMatch(type -> type.isAssignableFrom(body))
        || ReactiveAdapterRegistry.getSharedInstance().getAdapter(body) != null
        || AnnotatedElementUtils.hasAnnotation(method, Async.class);
  }

  private static void refuseIf(boolean isWrong, Method method, String reason) {
    if (isWrong) {
      throw new IllegalStateException(
          "%s cannot have @IdempotentTransaction, because it %s.".formatted(method, reason));
    }
  }
}
