package pgidempotency.spring;

import jakarta.servlet.http.HttpServletRequest;
import java.util.function.Predicate;
import org.springframework.http.server.PathContainer;
import org.springframework.http.server.RequestPath;
import org.springframework.web.util.pattern.PathPattern;
import org.springframework.web.util.pattern.PathPatternParser;

/** A route of the properties. Its method is null if any method matches. */
record Route(String method, PathPattern pattern) implements Predicate<HttpServletRequest> {
  static Route parse(String text) {
    if (!text.matches("([A-Z]+ +)?/\\S*")) {
      throw new IllegalArgumentException(
          "A route has to look like POST /orders or /webhooks/**, but one is \"" + text + "\".");
    }
    String[] words = text.split(" +");
    PathPattern pattern = PathPatternParser.defaultInstance.parse(words[words.length - 1]);
    return new Route(words.length == 2 ? words[0] : null, pattern);
  }

  /** A pattern matches with or without the paths of the context and of the servlet. */
  @Override
  public boolean test(HttpServletRequest request) {
    if (method != null && !method.equals(request.getMethod())) {
      return false;
    }
    RequestPath path = RequestPath.parse(request.getRequestURI(), request.getContextPath());
    PathContainer inContext = path.pathWithinApplication();
    String inServlet = request.getPathInfo();
    return pattern.matches(path)
        || pattern.matches(inContext)
        || (inServlet != null && pattern.matches(encoded(inServlet)));
  }

  private static PathContainer encoded(String path) {
    return PathContainer.parsePath(path.replace("%", "%25"));
  }
}
