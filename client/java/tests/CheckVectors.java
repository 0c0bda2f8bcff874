package pgidempotency;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import org.json.JSONArray;
import org.json.JSONObject;

/** Checks the fingerprints in the file that the variable VECTORS names, for fingerprint_test.py. */
final class CheckVectors {
  public static void main(String[] arguments) throws IOException {
    for (Object item : new JSONArray(Files.readString(Path.of(System.getenv("VECTORS"))))) {
      var vector = (JSONObject) item;
      var fingerprint = new Fingerprint(vector.getString("method"), vector.getString("path"), null);
      fingerprint.write(HexFormat.of().parseHex(vector.getString("body")));
      if (!fingerprint.finish().current().equals(vector.getString("sha256"))) {
        throw new AssertionError("wrong fingerprint: " + vector.getString("name"));
      }
    }
  }
}
