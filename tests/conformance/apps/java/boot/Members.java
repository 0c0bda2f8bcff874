// Forms and entities around a handler, for client/java/tests/entities_test.py.
package atomic;

import jakarta.persistence.*;
import jakarta.servlet.Filter;
import jakarta.servlet.http.*;
import java.util.*;
import org.aspectj.lang.ProceedingJoinPoint;
import org.aspectj.lang.annotation.Around;
import org.aspectj.lang.annotation.Aspect;
import org.hibernate.Session;
import org.hibernate.annotations.JdbcTypeCode;
import org.hibernate.type.SqlTypes;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.web.servlet.FilterRegistrationBean;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.annotation.*;
import org.springframework.core.annotation.Order;
import org.springframework.http.*;
import org.springframework.orm.jpa.support.*;
import org.springframework.stereotype.Component;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.validation.*;
import org.springframework.validation.annotation.Validated;
import org.springframework.web.bind.WebDataBinder;
import org.springframework.web.bind.annotation.*;
import org.springframework.web.servlet.HandlerInterceptor;
import org.springframework.web.servlet.config.annotation.*;
import pgidempotency.spring.IdempotentTransaction;

/**
 * A path is /VIEW/member/HANDLER/STEPS. VIEW says what keeps the EntityManager open: "interceptor",
 * as by default in Spring Boot, "filter", or "nothing". STEPS lists what the application does.
 */
@Profile("members")
@Configuration(proxyBeanMethods = false)
class Members implements WebMvcConfigurer, HandlerInterceptor {
  private static final ThreadLocal<String> TENANT = ThreadLocal.withInitial(() -> "default");

  @Entity(name = "members")
  public static class Member {
    @Id int id;
    String name;
    @Version int version;

    @JdbcTypeCode(SqlTypes.JSON)
    WithoutEquals home;

    @ElementCollection
    @CollectionTable(name = "member_tags", joinColumns = @JoinColumn(name = "member"))
    List<String> tags;

    public String getName() {
      if (name == null) {
        name = "anonymous";
      }
      return name;
    }

    public void setName(String name) {
      this.name = name;
    }

    public List<String> getTags() {
      return tags;
    }

    public void setTags(List<String> tags) {
      this.tags = tags;
    }
  }

  static class WithoutEquals {
    public String city = "Oslo";
  }

  record PlainForm(String name) {}

  /** Jackson calls the getter while it writes the response, so after the handler. */
  interface LateValue {
    Object getValue();
  }

  @Autowired EntityManagerFactory factory;
  @Autowired Steps steps;

  @Bean
  static FilterRegistrationBean<Filter> viewFilter() {
    return Traps.registration(new OpenEntityManagerInViewFilter(), 9, "/filter/*");
  }

  /** A response can arrive before its request has ended, so a later request waits for that end. */
  @Bean
  FilterRegistrationBean<Filter> oneAtATime() {
    Filter filter =
        (request, response, chain) -> {
          synchronized (this) {
            chain.doFilter(request, response);
          }
        };
    return Traps.registration(filter, 8, "/*");
  }

  @Override
  public void addInterceptors(InterceptorRegistry registry) {
    var view = new OpenEntityManagerInViewInterceptor();
    view.setEntityManagerFactory(factory);
    registry.addWebRequestInterceptor(view).addPathPatterns("/interceptor/**");
    registry.addInterceptor(this).addPathPatterns("/*/member/**");
  }

  @Override
  public boolean preHandle(
      HttpServletRequest request, HttpServletResponse response, Object handler) {
    TENANT.set("acme");
    steps.auditIf("first_audit");
    return true;
  }

  @Override
  public void afterCompletion(
      HttpServletRequest request, HttpServletResponse response, Object handler, Exception error) {
    TENANT.remove();
    steps.auditIf("last_audit");
    if (steps.has("last_rename")) {
      steps.rename("renamed");
    }
  }

  /** Each write has a transaction, as in a repository. */
  @Profile("members")
  @Component
  static class Steps {
    @PersistenceContext EntityManager entities;
    @Autowired HttpServletRequest request;
    @Autowired TransactionTemplate transactions;
    @Autowired Traps.Items items;

    boolean has(String step) {
      return List.of(request.getRequestURI().split("[/,]")).contains(step);
    }

    void auditIf(String step) {
      if (has(step)) {
        items.add(step);
      }
    }

    Member load() {
      Member member =
          has("proxy") ? entities.getReference(Member.class, 1) : entities.find(Member.class, 1);
      if (has("read_only")) {
        entities.unwrap(Session.class).setReadOnly(member, true);
      }
      return member;
    }

    void save(Object member) {
      transactions.executeWithoutResult(status -> entities.merge(member));
    }

    void rename(String name) {
      transactions.executeWithoutResult(status -> load().setName(name));
    }

    void validate(Member member, Errors errors) {
      validate(member.getName(), errors);
      if (has("validator_locks")) { // which saves the member without a call of the EntityManager
        transactions.executeWithoutResult(status -> member.setName("locked"));
      }
    }

    void validate(String name, Errors errors) {
      auditIf("validator_audit");
      if (has("find_or_create")) {
        findOrCreate("twin");
        findOrCreate("twin");
      }
      if (has("validator_saves")) {
        rename(name);
      }
      if ((has("unique") && isTaken(name)) || name.equals("bad")) {
        errors.reject("name");
      }
    }

    void findOrCreate(String name) {
      var query = entities.createNativeQuery("SELECT name FROM items WHERE name = ?1");
      if (query.setParameter(1, name).getResultList().isEmpty()) {
        items.add(name);
      }
    }

    boolean isTaken(String name) {
      var query = entities.createQuery("FROM members WHERE name = ?1", Member.class);
      return !query.setParameter(1, name).getResultList().isEmpty();
    }
  }

  @Profile("members")
  @Aspect
  @Order(0)
  @Component
  static class OuterAspect {
    @Autowired Steps steps;

    @Around("execution(* atomic.Members.Handlers.run(..))")
    Object surround(ProceedingJoinPoint call) throws Throwable {
      try {
        Object result = call.proceed();
        steps.auditIf("aspect_audit");
        return result;
      } catch (UnsupportedOperationException planned) {
        steps.auditIf("fallback");
        return null;
      }
    }
  }

  @Profile("members")
  @RestController
  @RequestMapping("/*/member")
  static class Forms {
    @Autowired Steps steps;

    @ModelAttribute("member")
    Member load(HttpServletRequest request) {
      Member member = steps.load();
      request.setAttribute("member", member);
      return member;
    }

    /** Its transaction saves the member without a call of the EntityManager. */
    @InitBinder("pin")
    void addCountingValidator(WebDataBinder binder, HttpServletRequest request) {
      var member = (Member) request.getAttribute("member");
      binder.addValidators(
          Validator.forInstanceOf(
              PlainForm.class,
              (pin, errors) -> {
                steps.transactions.executeWithoutResult(status -> member.setName("locked"));
                errors.reject("pin");
              }));
    }

    @PostMapping("/pin/*")
    @IdempotentTransaction
    void pin(
        @ModelAttribute(name = "member", binding = false) Member member,
        @Validated @ModelAttribute("pin") PlainForm pin) {}

    @InitBinder("member")
    void addValidator(WebDataBinder binder) {
      binder.addValidators(
          Validator.forInstanceOf(
              Member.class, (member, errors) -> steps.validate(member, errors)));
    }

    /** A rejected form reaches the exception handler instead. */
    @PostMapping("/form/*")
    @IdempotentTransaction
    void form(@Validated @ModelAttribute("member") Member member) {
      steps.save(member);
    }

    @PostMapping("/checked/*")
    @IdempotentTransaction
    void checked(@Validated @ModelAttribute("member") Member member, BindingResult result) {
      if (!result.hasErrors()) {
        steps.save(member);
      }
    }

    @ExceptionHandler
    ResponseEntity<Void> backToForm(BindException rejection) {
      steps.auditIf("rejection_audit");
      if (steps.has("rejection_query")) {
        steps.isTaken("other");
      }
      if (steps.has("save_draft")) {
        steps.save(rejection.getTarget());
      }
      return ResponseEntity.status(303).header("Location", "/form").build();
    }
  }

  @Profile("members")
  @RestController
  @RequestMapping("/*/member")
  static class Handlers {
    @Autowired Steps steps;
    @Autowired Traps.Items items;
    @Autowired ApplicationEventPublisher events;

    @PostMapping("/run/{step}")
    @IdempotentTransaction
    LateValue run(@PathVariable("step") String step) {
      Member member = steps.load();
      switch (step) {
        case "assigned_default" -> member.name = null;
        case "json_without_equals" -> member.home = new WithoutEquals();
        case "tenant_in_thread" -> beforeCommit(() -> items.add(TENANT.get()));
        case "fallback" -> throw new UnsupportedOperationException("planned");
        default -> {}
      }
      return () ->
          switch (step) {
            case "assigned_default" -> member.getName();
            case "masked_entity" -> mask(member);
            case "lazy" -> member.tags.size();
            default -> member.version;
          };
    }

    private void beforeCommit(Runnable work) {
      events.publishEvent(new Traps.BeforeCommit(work));
    }

    private static String mask(Member member) {
      member.name = member.name.replaceAll(".", "*");
      return member.name;
    }
  }
}
