package pgidempotency;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * What idempotency_open learns about a request. The key is null if a required one is missing, and
 * the ttl is null for the default. The current fingerprint comes before older ones.
 */
record Opening(Sender sender, String key, String action, List<String> fingerprints, Duration ttl) {
  // PostgreSQL refuses an empty tenant, so our libraries send idempotency_key('user', '') instead.
  private static final String EMPTY_TENANT = "8857d89a-4c67-8833-8231-d186f68b3e63";

  Waiting.Key waitingKey() {
    return new Waiting.Key(sender.tenant(), sender.user(), key);
  }

  Map<String, Object> members() {
    var members = new HashMap<String, Object>();
    members.put("user", sender.user());
    if (sender.tenant() != null) {
      members.put("tenant", sender.tenant().isEmpty() ? EMPTY_TENANT : sender.tenant());
    }
    if (key != null) {
      members.put("key", key.replaceAll("\\P{ASCII}", "\ufffd"));
    }
    members.put("existing_handler", true);
    members.put("action", action);
    members.put("fingerprint", fingerprints.getFirst());
    if (fingerprints.size() > 1) {
      members.put("older_fingerprints", fingerprints.subList(1, fingerprints.size()));
    }
    if (ttl != null) {
      members.put("ttl", ttl.toSeconds() + " seconds");
    }
    return members;
  }
}
