package pgidempotency;

import jakarta.servlet.ServletOutputStream;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.ServletResponseWrapper;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.IOException;
import java.io.PrintWriter;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import pgidempotency.internal.Framework;

/**
 * A response whose body waits until its key is closed. The status and the headers go straight to
 * the container, which sends nothing before the body.
 */
final class HeldResponse extends HttpServletResponseWrapper {
  private final HttpServletResponse real;
  private final Map<String, List<String>> earlierHeaders; // of the filters before ours
  private final HeldBody body;
  private Map<String, String> errorPage = Map.of();

  HeldResponse(HttpServletResponse real) {
    super(isTomcats(real) ? hidden(real) : real);
    this.real = real;
    earlierHeaders = headers();
    body = new HeldBody(real);
  }

  /**
   * After a forward, Tomcat looks through all wrappers for its own response and closes that, which
   * would drop the held body. It cannot look through an object that is no wrapper. Jetty, in
   * contrast, has to find its own response for an include.
   */
  private static HttpServletResponse hidden(HttpServletResponse response) {
    InvocationHandler passOn =
        (proxy, method, arguments) -> {
          try {
            return method.invoke(response, arguments);
          } catch (InvocationTargetException error) {
            throw error.getCause();
          }
        };
    Class<?>[] types = {HttpServletResponse.class};
    return (HttpServletResponse) Proxy.newProxyInstance(types[0].getClassLoader(), types, passOn);
  }

  private static boolean isTomcats(ServletResponse response) {
    return response instanceof ServletResponseWrapper wrapper
        ? isTomcats(wrapper.getResponse())
        : response.getClass().getName().startsWith("org.apache.catalina.");
  }

  /** Sends what is held, and from now on each write. */
  void release() throws IOException {
    body.release();
  }

  /** Makes the container send the released response to its last byte. */
  void finish() throws IOException {
    try {
      real.getOutputStream().close();
    } catch (IllegalStateException usesWriter) {
      real.getWriter().close();
    }
  }

  boolean hasLeft() {
    return body.isReleased();
  }

  /** After sendError() and sendRedirect(), the container ignores what the handler writes. */
  byte[] body() {
    return isCommitted() ? new byte[0] : body.bytes();
  }

  Map<String, String> headersToStore() {
    var stored = new TreeMap<String, String>(String.CASE_INSENSITIVE_ORDER);
    headers()
        .forEach((name, values) -> {
          if (!values.equals(earlierHeaders.get(name))) { // each retry gets those anew
            stored.put(name, String.join(", ", values));
          }
        });
    stored.remove("Set-Cookie");
    stored.remove(ErrorPage.HEADER);
    stored.put("Content-Type", Objects.toString(getContentType(), ""));
    stored.putAll(errorPage);
    return stored;
  }

  List<String> newCookies() {
    var cookies = new ArrayList<>(getHeaders("Set-Cookie"));
    cookies.removeAll(earlierHeaders.getOrDefault("Set-Cookie", List.of()));
    return cookies;
  }

  private Map<String, List<String>> headers() {
    var headers = new TreeMap<String, List<String>>(String.CASE_INSENSITIVE_ORDER);
    for (String name : real.getHeaderNames()) {
      headers.put(name, new ArrayList<>(real.getHeaders(name)));
    }
    return headers;
  }

  /** Leaves only the headers of earlier filters. */
  void undoHandler() {
    reset();
    earlierHeaders.forEach((name, values) -> {
      if (!containsHeader(name)) { // Jetty keeps Date and Server
        values.forEach(value -> addHeader(name, value));
      }
    });
  }

  /** Puts the reply on top of what the handler has made, and sends the result. */
  void send(Reply reply, Framework framework) throws IOException {
    if (isCommitted()) {
      return;
    }
    if (reply.status() != 0) {
      setStatus(reply.status());
    }
    reply
        .headers()
        .forEach((name, value) -> {
          if (!name.equalsIgnoreCase(ErrorPage.HEADER)) {
            setHeader(name, value);
          }
        });
    if (reply.headers().containsKey(ErrorPage.HEADER)) {
      ErrorPage.send(real, getStatus(), reply.headers().get(ErrorPage.HEADER), framework);
      return;
    }
    if (reply.body() != null) {
      body.replace(reply.body());
      if (containsHeader("Content-Length")) {
        setContentLength(reply.body().length);
      }
    }
    release();
    if (containsHeader("Transfer-Encoding")) { // or Tomcat would add a length, and no chunks
      flushBuffer();
    }
  }

  @Override
  public ServletOutputStream getOutputStream() throws IOException {
    return body.stream();
  }

  @Override
  public PrintWriter getWriter() throws IOException {
    return body.writer();
  }

  @Override
  public void flushBuffer() throws IOException {
    body.flush();
  }

  @Override
  public void resetBuffer() {
    super.resetBuffer();
    body.clear();
  }

  @Override
  public void reset() {
    super.reset();
    body.reset();
  }

  @Override
  public void sendError(int status) throws IOException {
    super.sendError(status);
    errorPage = ErrorPage.headersFor(null);
  }

  @Override
  public void sendError(int status, String message) throws IOException {
    super.sendError(status, message);
    errorPage = ErrorPage.headersFor(message);
  }

  /** The id of a session is a credential, so it stays out of stored links. */
  @Override
  public String encodeURL(String url) {
    return url;
  }

  @Override
  public String encodeRedirectURL(String url) {
    return url;
  }
}
