package pgidempotency;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Random;
import org.json.JSONArray;
import org.json.JSONObject;
import pgidempotency.SealingSecret.Content;
import pgidempotency.SealingSecret.Row;

/** Checks the named lists of a file in tests/vectors, for sealing_test.py. */
final class CheckSealing {
  public static void main(String[] arguments) throws IOException {
    var vectors = new JSONObject(Files.readString(Path.of(arguments[0])));
    for (String list : Arrays.copyOfRange(arguments, 1, arguments.length)) {
      for (Object vector : vectors.getJSONArray(list)) {
        try {
          check(list, vector);
        } catch (AssertionError error) {
          throw new AssertionError(list + ": " + vector, error);
        }
      }
    }
  }

  private static void check(String list, Object item) {
    if (item instanceof String header) {
      var outcome = new Outcome(200, false, false, Map.of(header, "a"), new byte[0]);
      expect(outcome.replayedHeaders().contains(List.of(header, "a")), list.startsWith("kept"));
      return;
    }
    var vector = (JSONObject) item;
    String value = vector.optString("value");
    switch (list) {
      case "rows" -> checkRow(vector);
      case "secrets" -> checkSecrets(vector);
      case "content_types" -> expect(StandIns.forType(value), vector.get("stand_in"));
      case "locations" ->
          expect(StandIns.forLocation(value, vector.getString("action")), vector.get("stand_in"));
      case "users" -> checkPrincipal(vector);
      default -> throw new AssertionError("unknown list");
    }
  }

  private static void checkRow(JSONObject vector) {
    var secret = new SealingSecret(vector.getString("secret"));
    var row =
        new Row(
            vector.getString("owner"), vector.getString("fingerprint"), vector.getInt("status"));
    byte[] sealed = HexFormat.of().parseHex(vector.getString("sealed"));
    expect(secret.fingerprint(row.owner(), vector.getString("hash")), vector.get("keyed"));
    if (vector.has("step")) { // the filter has no steps, and must not take one for a response
      expect(secret.unseal(row, sealed), Optional.empty());
      return;
    }
    Content content = secret.unseal(row, sealed).orElseThrow(AssertionError::new);
    expect(content.headers(), vector.getJSONArray("headers").toList());
    expect(new String(content.body(), UTF_8), vector.get("body"));

    // The nonce is random, so only the length can be that of the vector.
    int length = checkRoundTrip(secret, row, content);
    expect(
        vector.optBoolean("only_open") ? length < content.body().length : length == sealed.length);
    byte[] noise = new byte[2000]; // which deflating makes longer
    new Random(1).nextBytes(noise);
    checkRoundTrip(secret, row, new Content(content.headers(), noise));

    for (int end = 0; end < sealed.length; end++) {
      expect(secret.unseal(row, Arrays.copyOf(sealed, end)), Optional.empty());
    }
  }

  /** Returns the length of the sealed value. */
  private static int checkRoundTrip(SealingSecret secret, Row row, Content content) {
    byte[] sealed = secret.seal(row, content);
    Content unsealed = secret.unseal(row, sealed).orElseThrow(AssertionError::new);
    expect(unsealed.headers(), content.headers());
    expect(Arrays.equals(unsealed.body(), content.body()));
    expect(!Arrays.equals(sealed, secret.seal(row, content)));
    return sealed.length;
  }

  private static void checkSecrets(JSONObject vector) {
    JSONArray expected = vector.optJSONArray("secrets");
    List<String> entries;
    try {
      entries = Secrets.entriesOf(vector.getString("text"));
    } catch (IllegalStateException _) {
      entries = null;
    }
    expect(entries, expected == null ? null : expected.toList());
  }

  private static void checkPrincipal(JSONObject vector) {
    var sender = new Sender(vector.getString("user"), vector.optString("tenant", null), true);
    expect(new Opening(sender, "", "", null, null).principal(), vector.get("principal"));
  }

  private static void expect(boolean isTrue) {
    expect(isTrue, true);
  }

  private static void expect(Object actual, Object expected) {
    if (!Objects.equals(actual, expected)) {
      throw new AssertionError("expected " + expected + ", but got " + actual);
    }
  }
}
