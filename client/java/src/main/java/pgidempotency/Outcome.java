package pgidempotency;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.regex.Pattern;

/**
 * A response to store. The body is null if we do not have all of it. idempotency_close gets only
 * what {@link Sealing#seal} makes of it, which can have a resource id, and the size of the body
 * before it was sealed.
 */
record Outcome(
    int status,
    boolean isTemporary,
    boolean isSecret,
    Map<String, String> headers,
    byte[] body,
    String resourceId,
    int size) {
  private static final int LONGEST_JSON = 1 << 20;
  // These headers belong to one connection, one browser or one request.
  private static final Pattern NOT_REPLAYED =
      Pattern.compile(
          "connection|content-length|correlation-id|date|keep-alive|retry-after|server|set-cookie"
              + "|trailer|transfer-encoding|upgrade|x-powered-by|(x-)?ratelimit.*");
  private static final Pattern NO_BYTE = Pattern.compile("[^\\x01-\\xff]");

  Outcome {
    if (isSecret) {
      headers = headers.containsKey("Location") ? Map.of("Location", "") : Map.of();
      body = null;
    }
  }

  Outcome(
      int status, boolean isTemporary, boolean isSecret, Map<String, String> headers, byte[] body) {
    this(status, isTemporary, isSecret, headers, body, null, 0);
  }

  Outcome with(Map<String, String> otherHeaders, byte[] otherBody, String id) {
    return new Outcome(status, isTemporary, isSecret, otherHeaders, otherBody, id, body.length);
  }

  /** A 408 counts, because the handler may still write after a timeout. */
  boolean hasFailed() {
    return status >= 500 || status == 408;
  }

  /** It is empty if the handler has set none. */
  String contentType() {
    return headers.getOrDefault("Content-Type", "");
  }

  /** The members of a JSON body of up to 1 MiB. Any other body has none. */
  Map<?, ?> document() {
    boolean mayBeJson = contentType().isEmpty() || contentType().contains("json");
    if (!mayBeJson || body.length > LONGEST_JSON || !beginsLikeObject()) {
      return Map.of();
    }
    return JsonParser.membersOf(new String(body, UTF_8));
  }

  private boolean beginsLikeObject() {
    for (byte letter : body) {
      if (!Character.isWhitespace(letter)) {
        return letter == '{';
      }
    }
    return false;
  }

  /** The headers that we add to a stored response. */
  Map<String, String> ourHeaders() {
    return headers.containsKey("Cache-Control") ? Map.of() : Map.of("Cache-Control", "no-store");
  }

  /** The headers of a replay, in the form in which they are sealed. */
  List<List<String>> replayedHeaders() {
    var replayed = new ArrayList<List<String>>();
    for (Map<String, String> source : List.of(headers, ourHeaders())) {
      source.forEach((givenName, value) -> {
        String name = givenName.toLowerCase(Locale.ROOT);
        boolean saysItHasNoType = name.equals("content-type") && value.isEmpty();
        if (!saysItHasNoType && !NOT_REPLAYED.matcher(name).matches()) {
          replayed.add(List.of(name, NO_BYTE.matcher(value).replaceAll("?")));
        }
      });
    }
    return replayed;
  }

  Map<String, Object> members() {
    var members = new HashMap<String, Object>();
    members.put("status", status);
    members.put("headers", headers);
    members.put("temporary", isTemporary);
    members.put("secret", isSecret);
    members.put("incomplete", body == null && !isSecret);
    members.put("size", size);
    if (resourceId != null) {
      members.put("resource_id", resourceId);
    }
    return members;
  }
}
