package pgidempotency;

import java.time.Duration;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.regex.Pattern;

/**
 * What idempotency_open learns about a request. The key is null if a required one is missing, and
 * the ttl is null for the default. Only {@link Sealing} passes the hash on.
 */
record Opening(Sender sender, String key, String action, Hash hash, Duration ttl) {
  // PostgreSQL refuses an empty tenant, so our libraries send idempotency_key('user', '') instead.
  private static final String EMPTY_TENANT = "8857d89a-4c67-8833-8231-d186f68b3e63";
  private static final Pattern UUID_TEXT =
      Pattern.compile("\\p{XDigit}{8}(-\\p{XDigit}{4}){3}-\\p{XDigit}{12}");
  private static final Pattern BEYOND_ASCII = Pattern.compile("\\P{ASCII}");
  // PostgreSQL refuses a longer key, so it need not get all of it.
  private static final int LONGEST_HEADER = 1024;

  static boolean isUuid(String text) {
    return UUID_TEXT.matcher(text).matches();
  }

  /** The principal that PostgreSQL derives from the user and the tenant. */
  String principal() {
    String user = Json.withoutNul(sender.user());
    boolean isUuid = isUuid(user);
    String id = isUuid ? user.toLowerCase(Locale.ROOT) : user;
    if (sender.tenant() != null) {
      return DerivedKey.derive("user", Json.withoutNul(tenant()), id).toString();
    }
    return isUuid ? id : DerivedKey.derive("user", id).toString();
  }

  private String tenant() {
    return sender.tenant().isEmpty() ? EMPTY_TENANT : sender.tenant();
  }

  Waiting.Key waitingKey() {
    return new Waiting.Key(sender.tenant(), sender.user(), key);
  }

  Map<String, Object> members() {
    var members = new HashMap<String, Object>();
    members.put("user", sender.user());
    if (sender.tenant() != null) {
      members.put("tenant", tenant());
    }
    if (key != null) {
      String start = key.substring(0, Math.min(key.length(), LONGEST_HEADER + 1));
      members.put("key", BEYOND_ASCII.matcher(start).replaceAll("\ufffd"));
    }
    members.put("existing_handler", true);
    members.put("action", action);
    if (ttl != null) {
      members.put("ttl", ttl.toSeconds() + " seconds");
    }
    return members;
  }
}
