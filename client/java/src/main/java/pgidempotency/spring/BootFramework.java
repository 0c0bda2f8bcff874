package pgidempotency.spring;

import jakarta.servlet.ServletContext;
import jakarta.servlet.http.HttpServletRequest;
import java.security.Principal;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnWebApplication;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;
import org.springframework.context.annotation.Lazy;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.util.ClassUtils;
import org.springframework.util.StringUtils;
import org.springframework.util.function.SingletonSupplier;
import org.springframework.web.context.ServletContextAware;
import pgidempotency.Options;
import pgidempotency.internal.Framework;

/** Tells each filter about Spring Boot, including a filter that the application has made itself. */
@AutoConfiguration
@ConditionalOnWebApplication(type = ConditionalOnWebApplication.Type.SERVLET)
@Lazy(false)
final class BootFramework
    implements Framework, ServletContextAware, ApplicationListener<ContextClosedEvent> {
  private static final boolean HAS_SECURITY =
      has("org.springframework.security.core.Authentication");
  private static final boolean HAS_JDBC = has("org.springframework.jdbc.core.JdbcTemplate");
  private static final boolean HAS_MVC = has("org.springframework.web.servlet.DispatcherServlet");

  private final ApplicationContext context;
  private final List<Route> secretRoutes;
  private final List<String> otherProperties; // those that are set, and that an own filter ignores
  private final boolean parsesUploadsLazily;
  private final Supplier<JdbcRisks> jdbcRisks;
  private final Supplier<AtomicRoutes> atomicRoutes;
  private volatile Options optionsWithProperties;
  private volatile boolean isStopping;

  BootFramework(ApplicationContext context) {
    this.context = context;
    Binder properties = Binder.get(context.getEnvironment());
    secretRoutes =
        valuesOf(properties, "idempotency.one-time-secret").stream().map(Route::parse).toList();
    otherProperties =
        Stream.of(
                "secret",
                "exclude",
                "temporary-statuses",
                "body-limit",
                "pool-size",
                "key-required",
                "ttl",
                "order")
            .map(name -> "idempotency." + name)
            .filter(name -> isSet(properties, name))
            .toList();
    parsesUploadsLazily =
        properties.bind("spring.servlet.multipart.resolve-lazily", Boolean.class).orElse(false);
    atomicRoutes = SingletonSupplier.of(() -> new AtomicRoutes(context));
    jdbcRisks =
        SingletonSupplier.of(
            () -> new JdbcRisks(context.getBeanProvider(DataSource.class).getIfUnique()));
  }

  static boolean has(String className) {
    return ClassUtils.isPresent(className, BootFramework.class.getClassLoader());
  }

  private static List<String> valuesOf(Binder properties, String name) {
    return properties.bind(name, Bindable.listOf(String.class)).orElse(List.of());
  }

  private static boolean isSet(Binder properties, String name) {
    return switch (name) {
      case "idempotency.secret" ->
          IdempotencyProperties.isOwnSecret(properties.bind(name, String.class).orElse(null));
      case "idempotency.ttl" ->
          properties.bind(name, Bindable.mapOf(String.class, String.class)).isBound();
      default -> !valuesOf(properties, name).isEmpty();
    };
  }

  void notePropertiesAppliedTo(Options options) {
    optionsWithProperties = options;
  }

  @Override
  public void setServletContext(ServletContext servletContext) {
    servletContext.setAttribute(ATTRIBUTE, this);
  }

  @Override
  public void onApplicationEvent(ContextClosedEvent event) {
    if (event.getApplicationContext() == context) { // the events of child contexts arrive too
      isStopping = true;
    }
  }

  @Override
  public boolean isStopping() {
    return isStopping;
  }

  @Override
  public NameSource sourceOfName(Principal principal) {
    return HAS_SECURITY ? SecurityNames.sourceOf(principal) : NameSource.ID;
  }

  @Override
  public List<Risk> risks(Object options, boolean hasTenants) {
    var risks = new ArrayList<Risk>();
    if (HAS_JDBC) {
      risks.addAll(jdbcRisks.get().ofCurrentRequest(hasTenants));
    }
    if (options != optionsWithProperties && !otherProperties.isEmpty()) {
      risks.add(
          new Risk(
              "has your own AtMostOnceFilter, which ignores "
                  + String.join(", ", otherProperties)
                  + ".",
              "Configure that filter with its Options and its pool instead."));
    }
    return risks;
  }

  @Override
  public boolean isSecret(HttpServletRequest request) {
    return secretRoutes.stream().anyMatch(route -> route.test(request));
  }

  @Override
  public boolean parsesUploadFirst(HttpServletRequest request) {
    return !parsesUploadsLazily
        && "dispatcherServlet".equals(request.getHttpServletMapping().getServletName());
  }

  @Override
  public boolean marksInTransaction(HttpServletRequest request) {
    return HAS_JDBC && HAS_MVC && atomicRoutes.get().marksInTransaction(request);
  }

  @Override
  public boolean afterOuterTransaction(HttpServletRequest request, Consumer<Boolean> callback) {
    // With MockMvc, whose servlet has no name, the transaction is a test's, and outlasts retries.
    return HAS_JDBC
        && StringUtils.hasLength(request.getHttpServletMapping().getServletName())
        && JdbcRisks.afterTransaction(callback);
  }

  @Override
  public int statusOf(Throwable exception) {
    return HAS_SECURITY ? SecurityExceptions.statusOf(exception) : 500;
  }

  @Override
  public void denyAccess() {
    if (HAS_SECURITY) {
      SecurityExceptions.denyAccess();
    }
  }
}
