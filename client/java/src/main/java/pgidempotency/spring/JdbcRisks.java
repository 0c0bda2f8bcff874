package pgidempotency.spring;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import pgidempotency.internal.Framework.Risk;

/** Finds set-ups in which a replay can be wrong. It is loaded only if Spring JDBC is present. */
final class JdbcRisks {
  private static final Risk SHARED_KEYS =
      new Risk(
          "uses a routing DataSource, so users with the same id in different tenants share keys.",
          "Set the option tenant. If you have no tenants, let it return null.");
  private static final Risk OUTER_TRANSACTION =
      new Risk(
          "runs in a transaction of an earlier filter, so a client can get a success although that"
              + " transaction then fails to commit.",
          "Begin the transaction after AtMostOnceFilter.");

  private final boolean isRouting;

  /** The pool is null if the application has no primary one. */
  JdbcRisks(DataSource pool) {
    isRouting = pool != null && isRouting(pool);
  }

  List<Risk> ofCurrentRequest(boolean hasTenants) {
    var risks = new ArrayList<Risk>();
    if (isRouting && !hasTenants) {
      risks.add(SHARED_KEYS);
    }
    if (TransactionSynchronizationManager.isActualTransactionActive()) {
      risks.add(OUTER_TRANSACTION);
    }
    return risks;
  }

  /** Returns false, and never calls back, unless the thread has a transaction that can write. */
  static boolean afterTransaction(Consumer<Boolean> callback) {
    if (!TransactionSynchronizationManager.isActualTransactionActive()
        || TransactionSynchronizationManager.isCurrentTransactionReadOnly()) {
      return false;
    }
    TransactionSynchronizationManager.registerSynchronization(
        new TransactionSynchronization() {
          @Override
          public void afterCompletion(int status) {
            callback.accept(status == STATUS_COMMITTED);
          }
        });
    return true;
  }

  private static boolean isRouting(DataSource pool) {
    try {
      return pool.isWrapperFor(AbstractRoutingDataSource.class);
    } catch (SQLException | RuntimeException unsupported) { // advice must not fail a request
      return false;
    }
  }
}
