// The conformance service behind the filter of 1.6, which users have copied.
import com.zaxxer.hikari.HikariDataSource;
import jakarta.servlet.ServletContext;
import jakarta.servlet.http.HttpServletRequest;

public class ReleasedService {
  public static void main(String[] arguments) throws Exception {
    Containers.serve(
        arguments, context -> ProtocolService.register(context, ReleasedService::protect));
  }

  private static void protect(ServletContext context) {
    var keys = new HikariDataSource();
    keys.setJdbcUrl(ProtocolService.URL);
    var filter = new AtMostOnceFilter(keys, HttpServletRequest::getRemoteUser, request -> false);
    context.addFilter("idempotency", filter).addMappingForUrlPatterns(null, true, "/*");
  }
}
