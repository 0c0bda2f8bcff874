package pgidempotency.spring;

import org.springframework.aop.framework.AopInfrastructureBean;
import org.springframework.web.bind.WebDataBinder;
import org.springframework.web.bind.annotation.ControllerAdvice;
import org.springframework.web.bind.annotation.InitBinder;

/**
 * Tells the transaction when Spring MVC binds a form, so that the log can warn of a form that is an
 * entity. It changes no binder, and the application's aspects do not apply to it.
 *
 * <p>We do not discard a rejected form. A validator or an exception handler may have meant to save
 * that entity, and we cannot see a transaction that joins ours.
 */
@ControllerAdvice
final class FormBinding implements AopInfrastructureBean {
  @InitBinder
  void noteTarget(WebDataBinder binder) {
    SpringTransaction keyed = SpringTransaction.current();
    if (keyed != null && binder.getTarget() != null) {
      keyed.noteBinding(binder.getTarget());
    }
  }
}
