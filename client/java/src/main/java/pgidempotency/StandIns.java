package pgidempotency;

import java.util.HashMap;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** What PostgreSQL gets in place of a handler's headers: only enough for its decisions. */
final class StandIns {
  private static final Pattern PATH_BEFORE_QUERY =
      Pattern.compile("(?:[a-z]+://[^/?]*)?([^?]*)\\?");

  private StandIns() {}

  static Map<String, String> forHeaders(Outcome outcome, String action) {
    var standIns = new HashMap<String, String>();
    standIns.put("Content-Type", forType(outcome.contentType()));
    String location = outcome.headers().get("Location");
    if (outcome.status() / 100 == 3 && location != null) {
      standIns.put("Location", forLocation(location, action));
    }
    return standIns;
  }

  /** Tells only whether a response is a page. */
  static String forType(String type) {
    boolean isPage = type.startsWith("text/html") || type.startsWith("application/xhtml");
    return isPage ? "text/html" : "";
  }

  /** Tells only whether a redirect leads to the same route with a query. */
  static String forLocation(String location, String action) {
    Matcher target = PATH_BEFORE_QUERY.matcher(location);
    if (!target.lookingAt()) {
      return "/";
    }
    String path = target.group(1);
    String[] methodAndPath = action.split(" ");
    boolean isOwnPath = methodAndPath.length > 1 && path.equals(methodAndPath[1]);
    return path.isEmpty() || isOwnPath ? "?" : "/";
  }
}
