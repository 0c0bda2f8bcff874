package pgidempotency;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;

/** The secrets of a filter. The first seals new keys, and all continue existing ones. */
final class Secrets {
  private static final int SHORTEST = 32;
  private static final String NO_SECRET =
      "pg_idempotency needs a secret of at least 32 bytes to seal the stored responses. Set the"
          + " environment variable IDEMPOTENCY_SECRET, the option secret, or in Spring Boot the"
          + " property idempotency.secret. Every process needs the same value. Make one with:"
          + " openssl rand -hex 32";

  private final List<SealingSecret> all;

  /** Fails if there is no secret, or if one is too short. The option can be null. */
  Secrets(String option) {
    List<String> texts = entriesOf(option);
    if (texts.isEmpty()) {
      texts = entriesOf(System.getenv("IDEMPOTENCY_SECRET"));
    }
    if (texts.isEmpty()) {
      throw new IllegalStateException(NO_SECRET);
    }
    all = texts.stream().map(SealingSecret::new).toList();
  }

  /** Splits the text of a setting, which can be null. Fails if an entry is too short. */
  static List<String> entriesOf(String text) {
    List<String> entries =
        Stream.of(text == null ? new String[0] : text.split(","))
            .map(entry -> entry.replaceAll("\\A\\s+|\\s+\\z", ""))
            .filter(entry -> !entry.isEmpty())
            .toList();
    if (entries.stream().anyMatch(entry -> entry.getBytes(UTF_8).length < SHORTEST)) {
      throw new IllegalStateException(NO_SECRET);
    }
    return entries;
  }

  SealingSecret first() {
    return all.getFirst();
  }

  Optional<SealingSecret> withLabel(String label) {
    return all.stream().filter(secret -> secret.label().equals(label)).findFirst();
  }
}
