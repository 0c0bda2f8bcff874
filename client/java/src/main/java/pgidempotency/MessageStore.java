package pgidempotency;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.UUID;

/** The SQL calls for one {@link Message}, which run in the caller's transaction. */
final class MessageStore {
  // sql/requests/messages.sql has these functions.
  private static final String BEGIN_FUNCTION = "idempotency_begin_message";
  private static final String BEGIN =
      """
      SELECT %1$s.idempotency_begin_message(?::uuid, ?::text, ?::bytea, ?::interval),
        %1$s.idempotency_version()
      """;
  private static final String COMPLETE = "SELECT %s.idempotency_complete_message(?::uuid)";
  private static final String FIND_SCHEMA = Installation.queryFor(BEGIN_FUNCTION);

  private final Connection connection;
  private final String schema;

  MessageStore(Connection connection) throws SQLException {
    this.connection = connection;
    List<String> found = firstRow(FIND_SCHEMA);
    if (found.isEmpty()) {
      throw new SQLException(
          "pg_idempotency is not installed in this database."
              + " Run \"migrations/migrate portable DATABASE --schema idempotency\".",
          "42883");
    }
    String function = found.getFirst();
    this.schema = found.get(1);
    if (!function.equals(BEGIN_FUNCTION)) { // otherwise begin() reads the version too
      checkVersion(
          Installation.canReadVersion(function)
              ? call(Installation.READ_VERSION).getFirst()
              : Installation.FIRST_VERSION);
    }
  }

  /** Returns the outcome of idempotency_begin. */
  String begin(UUID key, String consumer, byte[] payloadHash, Duration ttl) throws SQLException {
    List<String> row =
        call(BEGIN, key.toString(), consumer, payloadHash, ttl.toMillis() + " milliseconds");
    checkVersion(row.get(1));
    return row.getFirst();
  }

  void complete(UUID key) throws SQLException {
    call(COMPLETE, key.toString());
  }

  private static void checkVersion(String version) throws SQLException {
    Optional<String> refusal = Installation.refusalOf(version);
    if (refusal.isPresent()) {
      throw new SQLException(refusal.get(), "42883");
    }
  }

  private List<String> call(String sql, Object... arguments) throws SQLException {
    return firstRow(sql.formatted(schema), arguments);
  }

  /** Returns an empty list if there is no row. */
  private List<String> firstRow(String sql, Object... arguments) throws SQLException {
    try (PreparedStatement statement = connection.prepareStatement(sql)) {
      for (int i = 0; i < arguments.length; i++) {
        statement.setObject(i + 1, arguments[i]);
      }
      try (ResultSet rows = statement.executeQuery()) {
        var values = new ArrayList<String>();
        int columns = rows.next() ? rows.getMetaData().getColumnCount() : 0;
        for (int column = 1; column <= columns; column++) {
          values.add(rows.getString(column));
        }
        return values;
      }
    }
  }
}
