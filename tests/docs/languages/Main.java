// Sends requests by the function in client/examples/languages, on one connection. tests/docs/languages.sh says what the arguments are.
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.sql.*;
import java.util.HexFormat;
import org.postgresql.ds.PGSimpleDataSource;

class Main extends KeyedRequest {
    /** Lends the same connection each time, as it was left. */
    static class SharedDataSource extends PGSimpleDataSource {
        private Connection connection;

        @Override
        public Connection getConnection() throws SQLException {
            if (connection == null || connection.isClosed()) {
                connection = super.getConnection();
            }
            return (Connection) Proxy.newProxyInstance(Main.class.getClassLoader(), new Class<?>[] {Connection.class}, (proxy, method, arguments) -> {
                try {
                    return method.getName().equals("close") ? null : method.invoke(connection, arguments);
                } catch (InvocationTargetException error) {
                    throw error.getCause();
                }
            });
        }
    }

    static void execute(Connection connection, String statement) throws SQLException {
        try {
            connection.createStatement().execute(statement);
        } catch (SQLException error) {
            if (statement.contains("wrapped")) {
                throw new IllegalStateException(new RuntimeException(error));
            }
            if (!statement.contains("caught")) {
                throw error;
            }
        }
    }

    public static void main(String[] a) throws SQLException, InterruptedException {
        SharedDataSource source = new SharedDataSource();
        source.setUrl(a[0]);
        for (int i = 1; i < a.length; i += 4) {
            String statement = a[i + 1], status = a[i + 2];
            int[] attempts = {0};
            Request request = new Request(System.getenv("REQUEST_USER"), a[i], "orders.create", "POST", a[i + 3], "{}".getBytes());
            Response response;
            try {
                response = keyedRequest(source, request, connection -> {
                    connection.createStatement().execute("INSERT INTO orders VALUES ('java')");
                    if (++attempts[0] == 1) {
                        execute(connection, statement);
                    }
                    boolean isImage = status.equals("200");
                    String headers = "{\"content-type\": \"%s\", \"Location\": \"/thanks\", \"Set-Cookie\": \"a=1\"}";
                    return new Response(Integer.parseInt(status), headers.formatted(isImage ? "image/png" : "application/json"),
                        isImage ? new byte[] {0, -1} : "{\"sku\":\"java\"}".getBytes());
                });
            } catch (SQLException | RuntimeException error) {
                response = new Response(500, null, error.getMessage().getBytes());
            }
            String body = response.status() == 200 ? HexFormat.of().formatHex(response.body()) : new String(response.body());
            System.out.println(response.status() + " " + response.headers() + " " + body + " " + attempts[0]);
            source.getConnection().createStatement().execute("INSERT INTO log VALUES (" + response.status() + ")");
        }
    }
}
