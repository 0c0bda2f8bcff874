package pgidempotency;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.util.Map;
import java.util.Objects;

/** Runs the check that its argument names, for reading_test.py. */
final class CheckReading {
  public static void main(String[] arguments) throws IOException {
    switch (arguments[0]) {
      case "duplicate" -> checkDuplicate();
      case "id" -> checkId();
      case "older" -> checkOlderFingerprint();
      case "boundary" -> checkLongBoundary();
      case "size" -> checkSize();
      default -> throw new AssertionError("unknown check");
    }
  }

  /** PostgreSQL repeats Idempotent-Replay if a plain row has that header from its handler. */
  private static void checkDuplicate() {
    String headers = "{\"A\": \"1\", \"B\": \"2\", \"A\": \"3\"}";
    expect(JsonParser.membersOf(headers), Map.of("A", "3", "B", "2"));
  }

  /** A search that starts over after each mismatch takes minutes here. */
  private static void checkLongBoundary() throws IOException {
    String hyphens = "-".repeat(30_000_000);
    for (int letter : new int[] {0, 4000, 8000}) {
      String boundary = new StringBuilder("-".repeat(8000)).insert(letter, 'x').toString();
      var upload = new ByteArrayInputStream((hyphens + boundary + "y").getBytes(UTF_8));
      var covered = new ByteArrayOutputStream();
      Boundary.copyWithout("multipart/mixed; boundary=" + boundary, upload, covered);
      expect(covered.toString(UTF_8).equals(hyphens + "y"), true);
    }
    expect(ProcessHandle.current().info().totalCpuDuration().orElseThrow().toSeconds() < 20, true);
  }

  private static void checkSize() {
    var plain = new Outcome(201, false, false, Map.of(), new byte[2000]);
    expect(plain.with(Map.of(), new byte[50], null).members().get("size"), 2000);
  }

  private static void checkId() {
    expect(idIn(" \n{\"a\": [{\"id\": \"x\"}], \"id\": \"y\"}"), "y");
    expect(idIn("[{\"id\": \"x\"}]"), null);
    expect(idIn("{\"id\": \"x\""), null);
    expect(idIn(" "), null);
  }

  private static Object idIn(String body) {
    return new Outcome(201, false, false, Map.of(), body.getBytes(UTF_8)).document().get("id");
  }

  private static void checkOlderFingerprint() {
    var unused =
        new Hash(
            "aa",
            () -> {
              throw new AssertionError("computed without a mismatch");
            });
    expect(unused.closestTo("aa"), "aa");
    expect(new Hash("aa", () -> "bb").closestTo("bb"), "bb");
    expect(new Hash("aa", () -> "bb").closestTo("cc"), "aa");
  }

  private static void expect(Object actual, Object expected) {
    if (!Objects.equals(actual, expected)) {
      throw new AssertionError("expected " + expected + ", but got " + actual);
    }
  }
}
