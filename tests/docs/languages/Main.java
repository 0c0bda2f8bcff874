// Sends requests by the function in docs/languages.md, on one connection. Called by tests/docs/languages.sh, which says what the arguments are.
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.sql.*;
import java.util.UUID;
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

    public static void main(String[] a) throws SQLException {
        SharedDataSource source = new SharedDataSource();
        source.setUrl(a[0]);
        for (int i = 1; i < a.length; i += 4) {
            String statement = a[i + 1], status = a[i + 2];
            int[] attempts = {0};
            Request request = new Request(UUID.fromString("01890a5d-ac96-7b7c-8f89-37c3d0a6c0aa"), a[i], "orders.create", "POST", a[i + 3], "{}".getBytes());
            Response response;
            try {
                response = keyedRequest(source, request, connection -> {
                    connection.createStatement().execute("INSERT INTO orders VALUES ('java')");
                    if (++attempts[0] == 1) {
                        connection.createStatement().execute(statement);
                    }
                    return new Response(Integer.parseInt(status), null, "{\"sku\":\"java\"}");
                });
            } catch (SQLException | NumberFormatException error) {
                response = new Response(500, null, error.getMessage());
            }
            System.out.println(response.status() + " " + response.headers() + " " + response.body() + " " + attempts[0]);
            source.getConnection().createStatement().execute("INSERT INTO log VALUES (" + response.status() + ")");
        }
    }
}
