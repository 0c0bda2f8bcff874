package pgidempotency;

import java.lang.System.Logger.Level;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import pgidempotency.internal.Framework;

/** The lines that tell the operator what to change. A warning comes once per route. */
final class Log {
  private static final System.Logger LOGGER = System.getLogger("pgidempotency");
  // A client can invent paths, so the memory of warnings has a limit.
  private static final int MAX_WARNINGS = 1000;
  private static final int MAX_LABELS = 100;

  private final Set<String> warnings = ConcurrentHashMap.newKeySet();
  private final Set<String> unknownLabels = ConcurrentHashMap.newKeySet();

  void failure(String action, String what, Exception error) {
    LOGGER.log(Level.ERROR, action + ": " + what + ": " + error.getMessage(), error);
  }

  void unknownOutcome(String action, Reply.Claim claim, Sender sender) {
    String line =
        "%s: the request failed after it may have written, so it has an unknown outcome. Retries"
            + " are refused until you release or resolve it: %s";
    LOGGER.log(Level.ERROR, line.formatted(action, idsOf(claim, sender)));
  }

  void lostKey(String action, Reply.Claim claim, Sender sender) {
    String line =
        "%s: the request may have written, but it has lost its key. The key was settled too early,"
            + " or lost in a failover, so check the request's rows: %s";
    LOGGER.log(Level.ERROR, line.formatted(action, idsOf(claim, sender)));
  }

  /** Logs each label once. */
  void unknownLabel(String label) {
    if (unknownLabels.size() >= MAX_LABELS) {
      unknownLabels.clear();
    }
    if (unknownLabels.add(label)) {
      String line =
          "A key was stored under a secret with the label %s, which this process lacks, so its"
              + " retries get a 409 outcome_unknown. Give every process the same IDEMPOTENCY_SECRET"
              + " or option secret, and keep an old secret in that list until its keys have"
              + " expired.";
      LOGGER.log(Level.ERROR, line.formatted(label));
    }
  }

  void unreadableRow(String action) {
    String line =
        "%s has a stored response that cannot be opened, so its retry gets a 409 outcome_unknown."
            + " The row was changed or copied, or belongs to another secret.";
    LOGGER.log(Level.ERROR, line.formatted(routeOf(action)));
  }

  private static String idsOf(Reply.Claim claim, Sender sender) {
    String user = sender.mayLogUser() ? quoted(sender.user()) : "not shown";
    String tenant = sender.tenant() == null ? "" : ", tenant " + quoted(sender.tenant());
    return "principal_id %s, key %s, user %s%s"
        .formatted(claim.principalId(), claim.key(), user, tenant);
  }

  void discardedConnection(String reason) {
    LOGGER.log(Level.WARNING, "Discarding a connection, because " + reason);
  }

  void keyWithoutUser(String action) {
    warnOnce(
        action,
        "has a key but no user, so it is not protected.",
        "Authenticate before the filter, set the option principal, or exclude the route.");
  }

  void refusedKey(String action) {
    warnOnce(
        action,
        "requires a key, so a key without a user gets a 401.",
        "Authenticate before the filter, set the option principal, or exclude the route.");
  }

  void userWithoutId(String action) {
    warnOnce(
        action,
        "has a user whose name is only Object.toString(), so it is not protected.",
        "Set the option principal to a function that returns the user's id.");
  }

  void userNamedByText(String action) {
    warnOnce(
        action,
        "has a user whose name is the toString() of an object.",
        "If that text changes, a retry runs again. Set the option principal.");
  }

  void riskySetUp(String action, Framework.Risk risk) {
    warnOnce(action, risk.problem(), risk.remedy());
  }

  void droppedCookie(String action, String cookie) {
    String name = cookie.replaceFirst("(?s)(?:([^=;]*)=)?.*", "$1");
    warnOnce(action, "set a cookie, and a replay lacks the cookie", quoted(name));
  }

  void responseNotKept(String action, String reason) {
    warnOnce(action, reason + ",", "so retries get a 409 instead of its response.");
  }

  private void warnOnce(String action, String problem, String rest) {
    String warning = routeOf(action) + " " + problem;
    if (warnings.size() < MAX_WARNINGS && warnings.add(warning)) {
      LOGGER.log(Level.WARNING, warning + " " + rest);
    }
  }

  /** Spares segments such as v2, because two routes with one name would share a warning. */
  private static String routeOf(String action) {
    return "%.300s".formatted(action.replaceAll("/(\\d[^/]*|[\\p{XDigit}-]{16,})", "/*"));
  }

  /** Keeps a client's text short, and from beginning a line in the log. */
  private static String quoted(String text) {
    return "\"%.200s\"".formatted(text.replaceAll("[\\p{C}\\p{Zl}\\p{Zp}\"]", "?"));
  }
}
