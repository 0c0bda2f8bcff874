package pgidempotency.spring;

import com.zaxxer.hikari.HikariDataSource;
import com.zaxxer.hikari.util.Credentials;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;
import pgidempotency.internal.CopiedPool;

/**
 * A copy of the application's pool. It keeps asking the original for its credentials and lifetimes,
 * because an application can change those while it runs, as it does with Vault or IAM tokens.
 */
final class FollowingPool extends HikariDataSource implements CopiedPool {
  private final HikariDataSource original;
  private final AtomicReference<String> lastRole = new AtomicReference<>();

  FollowingPool(HikariDataSource original) {
    this.original = original;
    original.copyStateTo(this);
  }

  /** Replaces the connections of an earlier role, which is about to lose its privileges. */
  @Override
  public Connection getConnection() throws SQLException {
    String role = getUsername();
    if (!Objects.equals(lastRole.getAndSet(role), role) && isRunning()) {
      getHikariPoolMXBean().softEvictConnections();
    }
    return super.getConnection();
  }

  @Override
  public void renewOriginal() {
    if (original.isRunning()) {
      original.getHikariPoolMXBean().softEvictConnections();
    }
  }

  @Override
  public Credentials getCredentials() {
    return original.getCredentials();
  }

  @Override
  public String getUsername() {
    return original.getUsername();
  }

  @Override
  public String getPassword() {
    return original.getPassword();
  }

  @Override
  public long getMaxLifetime() {
    return original.getMaxLifetime();
  }

  @Override
  public long getIdleTimeout() {
    return original.getIdleTimeout();
  }
}
