package pgidempotency;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import pgidempotency.Connections.Patience;

/** The SQL calls. Outside of a transaction, each commits by itself, and is safe to repeat. */
final class Store {
  private static final String FIND_SCHEMA = Installation.queryFor("idempotency_open");
  private static final String SELECT_REPLY = "SELECT next, status, headers, body, claim FROM ";
  private static final String OPEN = SELECT_REPLY + "%s.idempotency_open(%s)";
  // As part of an argument, the setting comes before the call, and needs no round trip.
  private static final String CLOSE =
      SELECT_REPLY
          + """
          %s.idempotency_close(
            CASE WHEN set_config('lock_timeout',
              coalesce(nullif(current_setting('lock_timeout'), '0'), ?::text), true) IS NOT NULL
            THEN ?::json END,
            %s, ?::bytea)
          """;
  // Marks even if a transaction has written only to bookkeeping_tables, because it may write more.
  private static final String MARK =
      """
      SELECT %s.idempotency_mark((claim ->> 'principal_id')::uuid, (claim ->> 'key')::uuid,
        (claim ->> 'attempt')::uuid, ? OR pg_current_xact_id_if_assigned() IS NOT NULL)
      """;
  // PostgreSQL itself has other names in the drivers of some vendors, so we cannot ask for its
  // name.
  private static final Set<String> EMBEDDED_DATABASES =
      Set.of("H2", "HSQL Database Engine", "SQLite");

  private final Connections connections;
  private final Cache cache;
  private final Connection transaction; // null if each call takes a connection from our pool

  Store(Connections connections) {
    this(connections, new Cache(), null);
  }

  private Store(Connections connections, Cache cache, Connection transaction) {
    this.connections = connections;
    this.cache = cache;
    this.transaction = transaction;
  }

  /** Returns a store whose calls run in the open transaction of this connection. */
  Store on(Connection connection) {
    return new Store(connections, cache, connection);
  }

  /** Fails if the transaction has been aborted. */
  void ping() throws Failure {
    query(Patience.READ, "SELECT 1", row -> true);
  }

  Reply open(Map<String, Object> request) throws Failure {
    return call(forWrite(keyWait()), OPEN, Store::replyIn, Json.of(request));
  }

  /** Unless always is set, a transaction that has not written does not mark the key. */
  Marking tryToMarkIn(Connection handlers, Reply.Claim claim, boolean always) throws Failure {
    Found known = installation();
    Store inside = on(handlers);
    String sql = "SAVEPOINT idempotency_mark; " + MARK + "FROM CAST(? AS json) AS claim";
    // It waits like the COMMIT that follows, because giving up on a lock would abandon a backend.
    var likeCommit = new Patience(Duration.ZERO, true);
    try {
      return inside.call(known, likeCommit, sql, row -> row.getBoolean(1), always, claim.json())
          ? Marking.MARKED
          : Marking.NO_WRITE;
    } catch (Failure failure) {
      // Another connection is no help if this transaction has failed, or if the key is locked.
      if (failure.is("25P02|40...|55P03") || failure.isLostReply()) {
        throw failure;
      }
      inside.query(Patience.READ, "ROLLBACK TO idempotency_mark", row -> true);
      return Marking.IMPOSSIBLE;
    }
  }

  /** Waits only briefly for the key's row, because the handler's open transaction may lock it. */
  void mark(Reply.Claim claim) throws Failure {
    String from = "FROM CAST(? AS json) AS claim, set_config('lock_timeout', '200ms', true)";
    call(forWrite(Duration.ZERO), MARK + from, row -> true, true, claim.json());
  }

  Reply close(Reply.Claim claim, Map<String, Object> response, byte[] body) throws Failure {
    Connections.Work<Integer> lockTimeout = this::lockTimeoutOfClose;
    return call(
        forWrite(Duration.ZERO),
        CLOSE,
        Store::replyIn,
        lockTimeout,
        claim.json(),
        Json.of(response),
        body);
  }

  /**
   * PostgreSQL has to give up before the socket timeout, or each try would leave a backend behind.
   */
  private int lockTimeoutOfClose(Connection connection) throws SQLException {
    return connection.getNetworkTimeout() / 2;
  }

  private Patience forWrite(Duration keyWait) {
    return new Patience(keyWait, transaction == null);
  }

  /** How long a retry waits for the attempt that holds its key. */
  Duration waitLimit() throws Failure {
    String sql =
        """
        SELECT 1000 * date_part('epoch', coalesce(nullif(current_setting('lock_timeout'), '0'),
          %s.idempotency_setting('wait_timeout'))::interval)
        """;
    cache.waitLimit = call(Patience.READ, sql, row -> Duration.ofMillis((long) row.getDouble(1)));
    return cache.waitLimit;
  }

  /** The type of a problem, with {code} in it. */
  String errorUrl() throws Failure {
    String sql = "SELECT %s.idempotency_setting('error_url')";
    return call(Patience.READ, sql, row -> row.getString(1));
  }

  /** How long PostgreSQL may wait for a key. Only the first request has to ask. */
  private Duration keyWait() throws Failure {
    return cache.waitLimit == null ? waitLimit() : cache.waitLimit;
  }

  private static Reply replyIn(ResultSet row) throws SQLException {
    var claim = new Reply.Claim(row.getString(5));
    return new Reply(
        row.getString(1), row.getInt(2), headersIn(row.getString(3)), row.getBytes(4), claim);
  }

  private static Map<String, String> headersIn(String json) {
    var headers = new TreeMap<String, String>(String.CASE_INSENSITIVE_ORDER);
    if (json != null) {
      JsonParser.membersOf(json)
          .forEach((name, value) -> {
            if (value instanceof String text && !text.isEmpty()) {
              headers.put((String) name, text.replace('\r', ' ').replace('\n', ' '));
            }
          });
    }
    return headers;
  }

  /** Runs a statement in which %s stands for our schema, and a second %s for a jsonb parameter. */
  private <T> T call(Patience patience, String sql, RowReader<T> reader, Object... values)
      throws Failure {
    return call(installation(), patience, sql, reader, values);
  }

  private Found installation() throws Failure {
    Found known = cache.installation;
    if (known == null) {
      known = findInstallation();
      cache.installation = known;
    }
    return known;
  }

  private <T> T call(
      Found known, Patience patience, String sql, RowReader<T> reader, Object... values)
      throws Failure {
    try {
      return query(patience, known.qualify(sql), reader, values);
    } catch (Failure failure) {
      if (failure.is("42883|3F000")) { // the functions have been moved or dropped
        cache.installation = null;
      }
      throw failure.is("42501") ? missingGrant(known, failure.getMessage()) : failure;
    }
  }

  private Found findInstallation() throws Failure {
    requirePostgreSql();
    Found found =
        query(
            Patience.READ,
            FIND_SCHEMA,
            row ->
                new Found(
                    row.getString("function"),
                    row.getString("schema"),
                    row.getBoolean("is_usable"),
                    row.getString("role"),
                    row.getBoolean("is_compiled"),
                    new ConcurrentHashMap<>()));
    if (found == null) {
      throw new Failure("The database has no function idempotency_open. Install pg_idempotency.");
    }
    if (!found.isUsable()) {
      throw missingGrant(found, "it lacks USAGE on the schema " + found.schema());
    }
    Optional<String> refusal = Installation.refusalOf(versionOf(found));
    if (refusal.isPresent()) {
      throw new Failure(refusal.get());
    }
    return found;
  }

  private String versionOf(Found found) throws Failure {
    if (!Installation.canReadVersion(found.function())) {
      return Installation.FIRST_VERSION;
    }
    return call(found, Patience.READ, Installation.READ_VERSION, row -> row.getString(1));
  }

  /** Many applications run their tests on H2. */
  private void requirePostgreSql() throws Failure {
    String product =
        use(Patience.READ, connection -> connection.getMetaData().getDatabaseProductName());
    if (EMBEDDED_DATABASES.contains(product)) {
      throw new Failure(
          "pg_idempotency needs PostgreSQL, but the database is "
              + product
              + ". Remove the filter there, in Spring Boot with idempotency.enabled=false.");
    }
  }

  private static Failure missingGrant(Found found, String reason) {
    String advice =
        "The role %s may not use pg_idempotency (%s). Run as an administrator: SELECT"
            + " %s.idempotency_grant('%s');";
    String argument = found.role().replace("'", "''");
    return new Failure(advice.formatted(found.role(), reason, found.schema(), argument));
  }

  /** Returns the first row, or null if there is none. */
  private <T> T query(Patience patience, String sql, RowReader<T> reader, Object... values)
      throws Failure {
    return use(
        patience,
        connection -> {
          try (PreparedStatement statement = connection.prepareStatement(sql)) {
            for (int index = 0; index < values.length; index++) {
              Object value = values[index];
              if (value instanceof Connections.Work<?> dependsOnConnection) {
                value = dependsOnConnection.runOn(connection);
              }
              statement.setObject(index + 1, value);
            }
            boolean hasRows = statement.execute() || statement.getMoreResults(); // after SAVEPOINT
            ResultSet rows = hasRows ? statement.getResultSet() : null;
            return rows != null && rows.next() ? reader.read(rows) : null;
          }
        });
  }

  private <T> T use(Patience patience, Connections.Work<T> work) throws Failure {
    return transaction == null
        ? connections.use(patience, work)
        : connections.borrow(transaction, patience, work);
  }

  /** What has become of a mark in the handler's transaction. */
  enum Marking {
    MARKED,
    NO_WRITE,
    /** The transaction cannot mark the key, but could commit without the mark. */
    IMPOSSIBLE
  }

  /** What we have learned about the database. */
  private static final class Cache {
    volatile Found installation;
    volatile Duration waitLimit;
  }

  /** Something that uses the store. */
  interface Call<T> {
    T run() throws Failure;
  }

  private interface RowReader<T> {
    T read(ResultSet row) throws SQLException;
  }

  private record Found(
      String function,
      String schema,
      boolean isUsable,
      String role,
      boolean isExtension,
      Map<String, String> statements) {
    /** Returns the same string each time, so that the driver finds it quickly in its own cache. */
    String qualify(String sql) {
      return statements.computeIfAbsent(sql, _ -> sql.formatted(schema, jsonbParameter()));
    }

    /** In the SQL-only installation, idempotency_jsonb is just a cast that takes longer to plan. */
    private String jsonbParameter() {
      return isExtension ? schema + ".idempotency_jsonb(?::text)" : "?::jsonb";
    }
  }
}
