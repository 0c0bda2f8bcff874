package pgidempotency.spring;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import org.springframework.aop.framework.AopInfrastructureBean;
import org.springframework.core.Ordered;
import org.springframework.validation.BindException;
import org.springframework.web.bind.WebDataBinder;
import org.springframework.web.bind.annotation.ControllerAdvice;
import org.springframework.web.bind.annotation.InitBinder;
import org.springframework.web.servlet.HandlerExceptionResolver;
import org.springframework.web.servlet.ModelAndView;

/**
 * Tells the transaction when Spring MVC binds a form, and when it rejects the form. It changes no
 * binder, and resolves no exception. The application's aspects do not apply to it.
 */
@ControllerAdvice
final class FormBinding implements HandlerExceptionResolver, Ordered, AopInfrastructureBean {
  @InitBinder
  void noteTarget(WebDataBinder binder) {
    SpringTransaction keyed = SpringTransaction.current();
    if (keyed != null && binder.getTarget() != null) {
      keyed.noteBinding(binder.getTarget());
    }
  }

  @Override
  public ModelAndView resolveException(
      HttpServletRequest request, HttpServletResponse response, Object handler, Exception error) {
    SpringTransaction keyed = SpringTransaction.current();
    if (keyed != null && error instanceof BindException rejection) {
      keyed.rejectForm(rejection.getTarget());
    }
    return null; // so the application's resolvers follow
  }

  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }
}
