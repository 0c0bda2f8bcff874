package pgidempotency;

import java.util.HashMap;
import java.util.Map;

/** What idempotency_close learns about a response. The body is null if we do not have all of it. */
record Outcome(
    int status, boolean isTemporary, boolean isSecret, Map<String, String> headers, byte[] body) {

  Outcome {
    if (isSecret) {
      headers = headers.containsKey("Location") ? Map.of("Location", "") : Map.of();
      body = null;
    }
  }

  /** A 408 counts, because the handler may still write after a timeout. */
  boolean hasFailed() {
    return status >= 500 || status == 408;
  }

  Map<String, Object> members() {
    var members = new HashMap<String, Object>();
    members.put("status", status);
    members.put("headers", headers);
    members.put("temporary", isTemporary);
    members.put("secret", isSecret);
    members.put("incomplete", body == null && !isSecret);
    return members;
  }
}
