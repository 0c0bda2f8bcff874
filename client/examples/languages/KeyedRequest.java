// Idempotency-Key for Java with a JDBC DataSource. Copy this file.
//
// The function claims the request's key, runs your handler and stores the response in one
// transaction, so a failed request is safe to retry. Set up the database and your service's search
// path as docs/install.md says. Call the function only for a request with a key, because it runs
// the handler again after a conflict or a lost connection. Pass:
// - the user's id, the Idempotency-Key header, and a name for the operation, such as orders.create
// - the method, the path with its query, and the raw body (docs/formats.md normalizes forms)
// - your handler, which returns a status, headers with a Content-Type, and a body
//
// The handler writes through the transaction that it gets, and its status decides whether that
// commits (docs/guarantees.md). It must neither commit nor catch a conflict (SQLSTATE 40001, 40P01
// or 55P03). If the function fails, send a 503 for an unavailable database, and otherwise a 500.
//
// Responses are stored in plain text, and docs/protocol.md says how to seal them. The request's
// body goes to PostgreSQL, so set log_parameter_max_length = 0 if you log all statements. This
// statement derives a key for a payment provider. Its key is the header, and its principal is
// current_setting('app.principal'), unless you set that yourself:
//
//     SELECT idempotency_key(principal::text, idempotency_key_of_header(key)::text, 'charge')
import java.sql.*;
import javax.sql.DataSource;

class KeyedRequest {
    record Request(
        String user, String key, String action, String method, String path, byte[] body) {}
    /** The headers are a JSON object. */
    record Response(int status, String headers, byte[] body) {}
    interface Handler { Response handle(Connection connection) throws SQLException; }
    private record Reply(String next, Response response, String claim) {}

    /** Runs a request so that it takes effect once. */
    static Response keyedRequest(DataSource source, Request r, Handler handler)
            throws SQLException, InterruptedException {
        for (int attempt = 1;; attempt++) {
            try (Connection connection = source.getConnection()) {
                connection.setAutoCommit(false);
                try {
                    return attemptRequest(connection, r, handler);
                } finally {
                    if (!connection.isClosed()) {
                        connection.rollback();
                        connection.setAutoCommit(true);
                    }
                }
            } catch (SQLException | RuntimeException error) {
                if (attempt == 4 || !isTemporary(error)) {
                    throw error;
                }
            }
            Thread.sleep(10L * attempt);
        }
    }

    private static Response attemptRequest(Connection connection, Request r, Handler handler)
            throws SQLException {
        String fingerprint;
        try (PreparedStatement statement = prepare(connection, """
            SELECT encode(
              coalesce(sha256(f || convert_to(substring(?, '[?](.+)'), 'UTF8')), f), 'hex')
            FROM idempotency_fingerprint(?, split_part(?, '?', 1), ?) AS f""",
            r.path, r.method, r.path, r.body)) {
            ResultSet row = statement.executeQuery();
            row.next();
            fingerprint = row.getString(1);
        }
        String open = """
            SELECT * FROM idempotency_open(jsonb_build_object(
              'user', ?, 'key', ?, 'action', ?, 'fingerprint', ?, 'create_principal', ?))""";
        Reply opened = call(connection, open, r.user, r.key, r.action, fingerprint, true);
        if (opened.next.equals("commit_and_again")) {
            connection.commit();
            opened = call(connection, open, r.user, r.key, r.action, fingerprint, false);
        }
        if (!opened.next.equals("run")) {
            return opened.response;
        }

        Savepoint savepoint = connection.setSavepoint();
        Response made = handler.handle(connection);
        boolean undone = made.status >= 400;
        if (undone) {
            connection.rollback(savepoint);
        }
        Reply closed = call(connection, """
            SELECT next, status, (
              SELECT jsonb_object_agg(lower(key), value)
              FROM (SELECT * FROM json_each(?::json) UNION ALL SELECT * FROM json_each(headers)) h
            ), body, claim
            FROM idempotency_close(
              ?::json, jsonb_build_object('status', ?, 'headers', ?::json, 'undone', ?), ?)""",
            made.headers, opened.claim, made.status, made.headers, undone, made.body);
        if (!closed.next.equals("commit")) {
            return made;
        }
        connection.commit();
        byte[] body = closed.response.body == null ? made.body : closed.response.body;
        return new Response(made.status, closed.response.headers, body);
    }

    /** JdbcTemplate, JPA and jOOQ wrap the SQLException. */
    private static boolean isTemporary(Throwable error) {
        if (error instanceof SQLException failure && failure.getSQLState() != null) {
            return failure.getSQLState().matches("40001|40P01|55P03|08.*|57P.*");
        }
        return error != null && isTemporary(error.getCause());
    }

    private static Reply call(Connection connection, String sql, Object... values)
            throws SQLException {
        try (PreparedStatement statement = prepare(connection, sql, values)) {
            ResultSet row = statement.executeQuery();
            row.next();
            Response response = new Response(row.getInt(2), row.getString(3), row.getBytes(4));
            return new Reply(row.getString(1), response, row.getString(5));
        }
    }

    private static PreparedStatement prepare(Connection connection, String sql, Object... values)
            throws SQLException {
        PreparedStatement statement = connection.prepareStatement(sql);
        for (int i = 0; i < values.length; i++) {
            statement.setObject(i + 1, values[i]);
        }
        return statement;
    }
}
