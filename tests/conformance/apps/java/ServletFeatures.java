// The ways of a servlet to read and to respond, below /servlet. servlet_test.py calls them.
import jakarta.servlet.*;
import jakarta.servlet.http.*;
import java.io.*;

final class ServletFeatures {
  static void use(HttpServletRequest request, HttpServletResponse response)
      throws IOException, ServletException {
    var included = (String) request.getAttribute(RequestDispatcher.INCLUDE_PATH_INFO);
    String path = included == null ? request.getPathInfo() : included;
    switch (path.substring("/servlet/".length())) {
      case "reader" -> response.getWriter().print(request.getReader().readLine());
      case "field" -> response.getWriter().print(String.join(",", request.getParameterValues("a")));
      case "file" ->
          request.getPart("file").getInputStream().transferTo(response.getOutputStream());
      case "stream" -> request.getInputStream().transferTo(response.getOutputStream());
      case "page" -> {
        response.setContentType("text/html; charset=UTF-8");
        response.getWriter().print("café");
        response.flushBuffer();
      }
      case "image" -> {
        response.setContentType("image/png");
        response.getOutputStream().write(new byte[] {0, -1});
      }
      case "reset" -> {
        response.setHeader("Location", "/dropped");
        response.getOutputStream().print("dropped");
        response.reset();
        response.getWriter().print("kept");
      }
      case "forward" -> {
        response.getOutputStream().print("dropped");
        request.getRequestDispatcher("/servlet/image").forward(request, response);
      }
      case "view" -> request.getRequestDispatcher("/servlet/page").forward(request, response);
      case "include" -> request.getRequestDispatcher("/servlet/reader").include(request, response);
      case "redirect" -> response.sendRedirect("/thanks");
      case "session" -> {
        request.getSession();
        response.getWriter().print(response.encodeURL("/a") + response.encodeRedirectURL("/b"));
      }
      case "missing" -> response.sendError(404);
      case "late_error" -> {
        response.getOutputStream().write(new byte[100_000]);
        response.sendError(500);
      }
      case "error_page" -> response.getWriter().print("page for " + response.getStatus());
      case "async" -> {
        response.getOutputStream().print("early,");
        AsyncContext later = request.startAsync();
        later.start(() -> finish(later));
      }
      default -> throw new ServletException("there is no route " + path);
    }
  }

  private static void finish(AsyncContext later) {
    try {
      later.getRequest().getInputStream().transferTo(later.getResponse().getOutputStream());
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
    later.complete();
  }
}
