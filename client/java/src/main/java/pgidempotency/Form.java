package pgidempotency;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import jakarta.servlet.ServletRequest;
import java.net.URLDecoder;
import java.nio.charset.Charset;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * The fields of a URL-encoded form. A container gives either the bytes of a form or its fields, and
 * we cannot know which the handler will ask for. So we take the bytes, and parse them here.
 */
final class Form {
  private final ServletRequest request;
  private final String encoded;
  // The handler can set another charset, and a forward adds parameters.
  private Charset lastCharset;
  private Map<String, List<String>> lastParameters;
  private Map<String, String[]> lastResult;

  Form(ServletRequest request, byte[] body) {
    this.request = request;
    encoded = new String(body, ISO_8859_1);
  }

  /** Returns the container's parameters, which come from the query, and then the fields. */
  Map<String, String[]> parameters() {
    var parameters = new LinkedHashMap<String, List<String>>();
    request.getParameterMap().forEach((name, values) -> parameters.put(name, List.of(values)));
    Charset charset = charset();
    if (!charset.equals(lastCharset) || !parameters.equals(lastParameters)) {
      lastResult = withFields(parameters, charset);
      lastCharset = charset;
      lastParameters = parameters;
    }
    return lastResult;
  }

  private Map<String, String[]> withFields(Map<String, List<String>> parameters, Charset charset) {
    var all = new LinkedHashMap<String, List<String>>();
    parameters.forEach((name, values) -> all.put(name, new ArrayList<>(values)));
    for (String field : fieldsOf(encoded)) {
      String[] nameAndValue = field.split("=", 2);
      String value = nameAndValue.length == 2 ? decode(nameAndValue[1], charset) : "";
      all.computeIfAbsent(decode(nameAndValue[0], charset), name -> new ArrayList<>()).add(value);
    }
    var result = new LinkedHashMap<String, String[]>();
    all.forEach((name, values) -> result.put(name, values.toArray(String[]::new)));
    return Collections.unmodifiableMap(result);
  }

  /** Splits a form or a query, which can be null. */
  static List<String> fieldsOf(String encoded) {
    var fields = new ArrayList<>(List.of(encoded == null ? new String[0] : encoded.split("&")));
    fields.removeIf(String::isEmpty);
    return fields;
  }

  private Charset charset() {
    String name = request.getCharacterEncoding();
    if (name != null && Charset.isSupported(name)) {
      return Charset.forName(name);
    }
    // The specification says Latin-1, and Jetty departs from it.
    return request.getServletContext().getServerInfo().startsWith("jetty") ? UTF_8 : ISO_8859_1;
  }

  private static String decode(String text, Charset charset) {
    try {
      return new String(URLDecoder.decode(text, ISO_8859_1).getBytes(ISO_8859_1), charset);
    } catch (IllegalArgumentException error) { // its message has a part of the form
      throw new Malformed();
    }
  }

  /** The client has sent a form that has no fields to read. */
  static final class Malformed extends IllegalStateException {
    private static final long serialVersionUID = 1;

    Malformed() {
      super("The form has a % without two hexadecimal digits.");
    }
  }
}
