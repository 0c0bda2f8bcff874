package pgidempotency;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Removes the boundary from an upload that nobody has parsed, since each retry has a new one. */
final class Boundary {
  private static final Pattern PARAMETER =
      Pattern.compile("(?i);\\s*boundary=(?:\"([^\"]+)\"|([^;\\s]+))");
  private static final int BUFFER_SIZE = 8192;

  private Boundary() {}

  /** Copies the upload with "--" in place of each "--BOUNDARY". */
  static void copyWithout(String contentType, InputStream upload, OutputStream out)
      throws IOException {
    Matcher parameter = PARAMETER.matcher(contentType);
    if (!parameter.find()) {
      upload.transferTo(out);
      return;
    }
    String delimiter = "--" + parameter.group(parameter.group(1) == null ? 2 : 1);
    // A client chooses its boundary, and unlike String.indexOf, a literal pattern takes linear
    // time.
    Pattern literal = Pattern.compile(delimiter, Pattern.LITERAL);
    String rest = ""; // the end of the last buffer, where a delimiter may have begun
    byte[] buffer = new byte[BUFFER_SIZE];
    for (int count = upload.read(buffer); count >= 0; count = upload.read(buffer)) {
      String text = rest + new String(buffer, 0, count, ISO_8859_1);
      int start = 0;
      for (Matcher found = literal.matcher(text); found.find(); start = found.end()) {
        out.write((text.substring(start, found.start()) + "--").getBytes(ISO_8859_1));
      }
      int end = Math.max(start, text.length() - delimiter.length() + 1);
      out.write(text.substring(start, end).getBytes(ISO_8859_1));
      rest = text.substring(end);
    }
    out.write(rest.getBytes(ISO_8859_1));
  }
}
