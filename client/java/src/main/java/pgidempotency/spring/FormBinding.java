package pgidempotency.spring;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.util.List;
import org.springframework.aop.framework.AopInfrastructureBean;
import org.springframework.web.bind.WebDataBinder;
import org.springframework.web.bind.annotation.ControllerAdvice;
import org.springframework.web.bind.annotation.InitBinder;
import org.springframework.web.servlet.HandlerExceptionResolver;
import org.springframework.web.servlet.ModelAndView;
import org.springframework.web.servlet.config.annotation.WebMvcConfigurer;

/**
 * Tells the transaction when Spring MVC binds a form, and when an exception rejects the form. It
 * changes no binder, and resolves no exception. The application's aspects do not apply to it.
 */
@ControllerAdvice
final class FormBinding implements WebMvcConfigurer, AopInfrastructureBean {
  @InitBinder
  void noteTarget(WebDataBinder binder) {
    SpringTransaction keyed = SpringTransaction.current();
    if (keyed != null && binder.getTarget() != null) {
      keyed.noteBinding(binder.getTarget());
    }
  }

  @Override
  public void extendHandlerExceptionResolvers(List<HandlerExceptionResolver> resolvers) {
    resolvers.add(0, FormBinding::noteRejection);
  }

  private static ModelAndView noteRejection(
      HttpServletRequest request, HttpServletResponse response, Object handler, Exception error) {
    SpringTransaction keyed = SpringTransaction.current();
    if (keyed != null) {
      keyed.rejectForms();
    }
    return null; // so the application's resolvers follow
  }
}
