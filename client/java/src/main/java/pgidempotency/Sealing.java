package pgidempotency;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.regex.Pattern;
import pgidempotency.SealingSecret.Content;
import pgidempotency.SealingSecret.Row;

/**
 * Keeps the hash and the response of one request from PostgreSQL: keys the fingerprint, seals what
 * idempotency_close gets, and unseals replays. docs/formats.md has the rules.
 */
final class Sealing {
  // A key's row and the row behind its redirect can have different secrets.
  private static final int MAX_ADOPTIONS = 2;
  private static final Pattern START_OF_WORD = Pattern.compile("(?<=^|-)[a-z]");
  // PostgreSQL does not store a 409 with this code, which a handler has got from another service.
  private static final String IN_PROGRESS = "request_in_progress";

  private final Secrets secrets;
  private final Store store;
  private final Events events;
  private final Opening opening;
  private final String owner;
  private SealingSecret secret;
  private String fingerprint; // what idempotency_open gets

  Sealing(Secrets secrets, Store store, Events events, Opening opening) {
    this.secrets = secrets;
    this.store = store;
    this.events = events;
    this.opening = opening;
    owner = opening.principal();
    use(secrets.first());
  }

  /** Opens the key, and again if its row has another of our secrets. The reply is unsealed. */
  Reply open(Map<String, Object> request) throws Failure {
    for (int adoptions = 0; ; adoptions++) {
      Reply reply = store.open(withFingerprint(request));
      if (!reply.says("send")) {
        return reply;
      }
      String stored = reply.claim().fingerprint();
      if (stored == null) {
        return unseal(reply);
      }
      if (adoptions == MAX_ADOPTIONS || !adopt(stored)) {
        return reply;
      }
    }
  }

  /**
   * Returns what PostgreSQL may see of an outcome. It logs statements, so errors are sealed too.
   */
  Outcome seal(Outcome outcome) {
    if (outcome.body() == null) {
      return outcome;
    }
    Map<String, String> standIns = StandIns.forHeaders(outcome, opening.action());
    Map<?, ?> document = outcome.document();
    if (outcome.status() == 409 && IN_PROGRESS.equals(document.get("code"))) {
      byte[] onlyCode = "{\"code\":\"%s\"}".formatted(IN_PROGRESS).getBytes(UTF_8);
      return outcome.with(standIns, onlyCode, null);
    }
    var row = new Row(owner, fingerprint, outcome.status());
    byte[] sealed = secret.seal(row, new Content(outcome.replayedHeaders(), outcome.body()));
    String id = document.get("id") instanceof String text && Opening.isUuid(text) ? text : null;
    return outcome.with(standIns, sealed, id);
  }

  private Map<String, Object> withFingerprint(Map<String, Object> request) {
    var members = new HashMap<>(request);
    members.put("sealed", true);
    members.put("fingerprint", fingerprint);
    return members;
  }

  /** Goes on under the secret of a stored fingerprint. Returns false if we lack that secret. */
  private boolean adopt(String stored) {
    Optional<String> label = SealingSecret.labelOf(HexFormat.of().parseHex(stored));
    if (label.isEmpty()) { // a plain hash reaches PostgreSQL only for a key that has one already
      secret = secrets.first();
      fingerprint = opening.hash().closestTo(stored);
      return true;
    }
    Optional<SealingSecret> found = find(label.get());
    found.ifPresent(this::use);
    return found.isPresent();
  }

  private void use(SealingSecret chosen) {
    secret = chosen;
    fingerprint = chosen.fingerprint(owner, opening.hash().current());
  }

  private Optional<SealingSecret> find(String label) {
    Optional<SealingSecret> found = secrets.withLabel(label);
    if (found.isEmpty()) {
      events.unknownLabel(label);
    }
    return found;
  }

  /** Problems and plain rows stay as they are. A row that cannot be unsealed becomes a 409. */
  private Reply unseal(Reply reply) throws Failure {
    Optional<String> label = Optional.ofNullable(reply.body()).flatMap(SealingSecret::labelOf);
    if (label.isEmpty()) {
      if (reply.isOtherSecret()) { // PostgreSQL has noticed by itself that we could not read it
        events.unreadableRow();
      }
      return reply;
    }
    var row = new Row(owner, fingerprint, reply.status());
    Optional<Content> content = find(label.get()).flatMap(found -> found.unseal(row, reply.body()));
    if (content.isPresent()) {
      return replayOf(content.get(), reply);
    }
    events.unreadableRow();
    return Reply.otherSecret(store.errorUrl());
  }

  /** The headers of the reply are only stand-ins, except for Idempotent-Replay. */
  private static Reply replayOf(Content content, Reply reply) {
    var headers = new TreeMap<String, String>(String.CASE_INSENSITIVE_ORDER);
    for (List<String> header : content.headers()) {
      headers.put(capitalized(header.getFirst()), header.getLast());
    }
    headers.remove("Set-Cookie"); // another library can have sealed cookies
    if (reply.isReplay()) {
      headers.put(Reply.REPLAY_HEADER, reply.headers().get(Reply.REPLAY_HEADER));
    }
    byte[] body = content.body().length == 0 ? null : content.body();
    return new Reply(reply.next(), reply.status(), headers, body, reply.claim());
  }

  /** Capitalizes the name of a header as PostgreSQL does in its replies. */
  private static String capitalized(String name) {
    if (name.equals("etag")) {
      return "ETag";
    }
    return START_OF_WORD.matcher(name).replaceAll(first -> first.group().toUpperCase(Locale.ROOT));
  }
}
