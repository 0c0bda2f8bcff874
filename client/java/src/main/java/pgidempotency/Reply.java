package pgidempotency;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Locale;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * A row of idempotency_open or idempotency_close, or a problem of the filter itself. A status of 0
 * and a body of null leave those of the handler as they are.
 */
record Reply(String next, int status, Map<String, String> headers, byte[] body, Claim claim) {
  static final String OUTCOME_UNKNOWN = "outcome_unknown";
  static final String REPLAY_HEADER = "Idempotent-Replay";
  private static final String OTHER_SECRET = "other_secret";

  /** Stands in for the reply of idempotency_close while PostgreSQL is away. */
  static final Reply UNCHANGED = new Reply("send", 0, Map.of(), null, null);

  static final Reply UNAVAILABLE =
      problem(503, "Service Unavailable", "The server is busy. Retry later.");

  static final Reply UNKNOWN_PRINCIPAL =
      problem(401, "Unauthorized", "unknown_principal", "The request has no user.");

  /**
   * The proof that an attempt holds a key. With "send", it has only the fingerprint of a row that
   * has another secret, or nothing.
   */
  record Claim(String json) {
    String principalId() {
      return member("principal_id");
    }

    String key() {
      return member("key");
    }

    String fingerprint() {
      return member("fingerprint");
    }

    private String member(String name) {
      return json == null ? null : (String) JsonParser.membersOf(json).get(name);
    }
  }

  /** Leaves the handler's response as it is, except for the headers that its replays get too. */
  static Reply stored(Outcome outcome) {
    return new Reply("stored", 0, outcome.ourHeaders(), null, null);
  }

  /** The problem that PostgreSQL sends for a key with another secret. The URL can be null. */
  static Reply otherSecret(String errorUrl) {
    String detail =
        "This server cannot read the first request with this Idempotency-Key. Check its result"
            + " before you send a new key.";
    Map<String, Object> problem = documentOf(409, "Conflict", OUTCOME_UNKNOWN, detail);
    if (errorUrl != null && !errorUrl.isEmpty()) {
      problem.put("type", errorUrl.replace("{code}", OUTCOME_UNKNOWN));
    }
    problem.put("reason", OTHER_SECRET);
    return withDocument(409, problem);
  }

  static Reply problem(Failure failure) {
    return failure.isTemporary()
        ? UNAVAILABLE
        : problem(500, "Internal Error", "The request could not be processed.");
  }

  static Reply problem(int status, String title, String detail) {
    return problem(status, title, title.toLowerCase(Locale.ROOT).replace(' ', '_'), detail);
  }

  private static Reply problem(int status, String title, String code, String detail) {
    return withDocument(status, documentOf(status, title, code, detail));
  }

  private static Map<String, Object> documentOf(
      int status, String title, String code, String detail) {
    var problem = new LinkedHashMap<String, Object>();
    problem.put("type", "about:blank");
    problem.put("title", title);
    problem.put("status", status);
    problem.put("detail", detail);
    problem.put("code", code);
    return problem;
  }

  private static Reply withDocument(int status, Map<String, Object> problem) {
    var headers = new LinkedHashMap<String, String>();
    headers.put("Content-Type", "application/problem+json");
    if (status == 503) {
      headers.put("Retry-After", "1");
    }
    return new Reply("send", status, headers, Json.of(problem).getBytes(UTF_8), null);
  }

  boolean says(String step) {
    return next.equals(step);
  }

  boolean isReplay() {
    return headers.containsKey(REPLAY_HEADER);
  }

  boolean isInProgress() {
    return !isReplay() && code().equals("request_in_progress");
  }

  boolean isOtherSecret() {
    return !isReplay() && member("reason").equals(OTHER_SECRET);
  }

  /** The code of a problem document that we have made. */
  String code() {
    return member("code");
  }

  /** Whether the other attempt is older than the wait limit, but may well be alive. */
  boolean offersWait() {
    return isInProgress() && !member("age_ms").isEmpty();
  }

  /** How long the other attempt has held the key. */
  Duration ageOfOtherAttempt() {
    String milliseconds = member(says("wait") ? "running_ms" : "age_ms");
    return Duration.ofMillis(milliseconds.isEmpty() ? 0 : Long.parseLong(milliseconds));
  }

  private String member(String name) {
    if (body == null) {
      return "";
    }
    String json = new String(body, UTF_8);
    Matcher member = Pattern.compile("\"" + name + "\": *\"?(\\w+)").matcher(json);
    return member.find() ? member.group(1) : "";
  }
}
