package pgidempotency;

import jakarta.servlet.ServletException;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletRequestWrapper;
import jakarta.servlet.http.Part;
import java.io.IOException;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.util.ArrayList;
import java.util.Collection;

/**
 * Spring MVC deletes uploads before our commit, but after-commit listeners may need them. These
 * parts ignore delete(), and the container removes their files when the request ends.
 */
final class LastingUploads extends HttpServletRequestWrapper {
  LastingUploads(HttpServletRequest request) {
    super(request);
  }

  @Override
  public Collection<Part> getParts() throws IOException, ServletException {
    var parts = new ArrayList<>(super.getParts());
    parts.replaceAll(LastingUploads::lasting);
    return parts;
  }

  private static Part lasting(Part part) {
    InvocationHandler passOn =
        (proxy, method, arguments) -> {
          try {
            return method.getName().equals("delete") ? null : method.invoke(part, arguments);
          } catch (InvocationTargetException error) {
            throw error.getCause();
          }
        };
    Class<?>[] types = {Part.class};
    return (Part) Proxy.newProxyInstance(Part.class.getClassLoader(), types, passOn);
  }
}
