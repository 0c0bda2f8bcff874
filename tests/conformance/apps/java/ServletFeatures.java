// The ways of a servlet to read and to respond, below /servlet. servlet_test.py calls them.
import jakarta.servlet.*;
import jakarta.servlet.http.*;
import java.io.*;
import java.nio.file.*;
import java.security.*;
import java.util.*;
import java.util.concurrent.locks.LockSupport;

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
      case "field_in_utf_8" -> {
        request.setCharacterEncoding("UTF-8");
        response.getWriter().print(request.getParameter("a").length());
      }
      case "file_hash" -> sendHash(request.getPart("file").getInputStream(), response);
      case "hash" -> sendHash(request.getInputStream(), response);
      case "spools" -> response.getWriter().print(countSpools());
      case "broken" -> throw new ServletException("planned");
      case "writer" -> {
        response.setContentType(request.getParameter("type"));
        response.getWriter().print("\"café\"");
        response.setCharacterEncoding("UTF-16"); // too late
      }
      case "long" -> response.getOutputStream().write(new byte[sizeIn(request)]);
      case "long_text" -> response.getWriter().print("a".repeat(sizeIn(request)));
      case "endless" -> sendUntilHangUp(response);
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
      case "explained" -> response.sendError(402, "no money, café");
      case "error_page" -> {
        response.getWriter().print("page for " + response.getStatus());
        if (response.getStatus() == 402) {
          response.getWriter().print(": " + request.getAttribute(RequestDispatcher.ERROR_MESSAGE));
        }
      }
      case "listener" -> {
        AsyncContext later = request.startAsync();
        request.getInputStream().setReadListener(new Echo(request.getInputStream(), later));
      }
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

  private static int sizeIn(HttpServletRequest request) {
    return Integer.parseInt(request.getParameter("size"));
  }

  private static void sendHash(InputStream body, ServletResponse response) throws IOException {
    try (var hashing = new DigestInputStream(body, MessageDigest.getInstance("SHA-256"))) {
      hashing.transferTo(OutputStream.nullOutputStream());
      response.getWriter().print(HexFormat.of().formatHex(hashing.getMessageDigest().digest()));
    } catch (NoSuchAlgorithmException error) {
      throw new IllegalStateException(error);
    }
  }

  /** Counts the filter's temporary files, which are open but have no name any more. */
  private static int countSpools() throws IOException {
    int spools = 0;
    for (File descriptor : new File("/proc/self/fd").listFiles()) {
      try {
        Path file = Files.readSymbolicLink(descriptor.toPath());
        spools += file.toString().endsWith(".body (deleted)") ? 1 : 0;
      } catch (NoSuchFileException closedMeanwhile) {
        continue;
      }
    }
    return spools;
  }

  private static void sendUntilHangUp(ServletResponse response) throws IOException {
    PrintWriter writer = response.getWriter();
    while (!writer.checkError()) { // which flushes
      writer.print("tick,");
      LockSupport.parkNanos(20_000_000);
    }
  }

  /** Has no configuration for uploads, as a servlet with a parser of its own. */
  @SuppressWarnings("serial")
  static final class Unparsed extends HttpServlet {
    @Override
    protected void doPost(HttpServletRequest request, HttpServletResponse response)
        throws IOException {
      sendHash(request.getInputStream(), response);
    }
  }

  private record Echo(ServletInputStream body, AsyncContext later) implements ReadListener {
    @Override
    public void onDataAvailable() throws IOException {
      while (!body.isFinished() && body.isReady()) {
        int oneByte = body.read();
        if (oneByte >= 0) {
          later.getResponse().getWriter().write(oneByte);
        }
      }
    }

    @Override
    public void onAllDataRead() {
      later.complete();
    }

    @Override
    public void onError(Throwable error) {
      later.complete();
    }
  }
}
