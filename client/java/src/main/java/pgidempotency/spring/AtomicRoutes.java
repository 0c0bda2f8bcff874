package pgidempotency.spring;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import org.springframework.context.ApplicationContext;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.web.method.HandlerMethod;
import org.springframework.web.servlet.mvc.method.annotation.RequestMappingHandlerMapping;
import org.springframework.web.util.ServletRequestPathUtils;

/** Asks Spring MVC whether a request will reach a handler with {@link IdempotentTransaction}. */
final class AtomicRoutes {
  private static final String MAPPING = "requestMappingHandlerMapping";
  private static final Set<String> SERVLETS =
      Set.of("dispatcherServlet", ""); // MockMvc has no name

  private final RequestMappingHandlerMapping mapping;
  private final boolean hasAny;

  AtomicRoutes(ApplicationContext context) {
    mapping = context.getBeansOfType(RequestMappingHandlerMapping.class).get(MAPPING);
    hasAny =
        mapping != null
            && mapping.getHandlerMethods().values().stream().anyMatch(AtomicRoutes::isAtomic);
  }

  private static boolean isAtomic(HandlerMethod handler) {
    return handler.hasMethodAnnotation(IdempotentTransaction.class);
  }

  /** The transaction of an earlier filter or a test ends after the filter, too late for a mark. */
  boolean marksInTransaction(HttpServletRequest request) {
    return hasAny
        && !TransactionSynchronizationManager.isActualTransactionActive()
        && handlerOf(request) instanceof HandlerMethod handler
        && isAtomic(handler);
  }

  private Object handlerOf(HttpServletRequest request) {
    if (!SERVLETS.contains(request.getHttpServletMapping().getServletName())) {
      return null;
    }
    try {
      var copy = new OwnAttributes(request);
      ServletRequestPathUtils.parseAndCache(copy);
      var chain = mapping.getHandler(copy);
      return chain == null ? null : chain.getHandler();
    } catch (Exception noMatch) { // such as a 405 or a 415, which the dispatcher will find too
      return null;
    }
  }

  /** Keeps the attributes that the lookup sets away from the real request. */
  private static final class OwnAttributes extends HttpServletRequestWrapper {
    private final Map<String, Object> changed = new HashMap<>();

    OwnAttributes(HttpServletRequest request) {
      super(request);
    }

    @Override
    public Object getAttribute(String name) {
      return changed.getOrDefault(name, super.getAttribute(name));
    }

    @Override
    public void setAttribute(String name, Object value) {
      changed.put(name, value);
    }

    @Override
    public void removeAttribute(String name) {
      changed.put(name, null);
    }
  }
}
