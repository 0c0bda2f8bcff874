package pgidempotency.spring;

import java.sql.Connection;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.http.ProblemDetail;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.web.ErrorResponse;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;

/** Makes an annotated handler behave alike with and without a key, so that any test sees a trap. */
final class AtomicAdvice {
  private static final TransactionSynchronization HANDLER_HAS_FAILED =
      new TransactionSynchronization() {};

  private final ThreadLocal<Boolean> isInHandler = ThreadLocal.withInitial(() -> false);
  private final ObjectProvider<DataSource> pools;

  AtomicAdvice(ObjectProvider<DataSource> pools) {
    this.pools = pools;
  }

  /** Runs outside of the application's advice, and so sees what a fallback returns. */
  Object runAdvice(MethodInvocation call) throws Throwable {
    SpringTransaction keyed = isInHandler.get() ? null : SpringTransaction.current();
    Object result = call.proceed();
    if (keyed != null) {
      keyed.noteReturn();
    }
    return result;
  }

  Object runHandler(MethodInvocation call) throws Throwable {
    if (isInHandler.get()) { // one handler calls another
      return call.proceed();
    }
    TransactionStatus status = TransactionAspectSupport.currentTransactionStatus();
    SpringTransaction keyed = SpringTransaction.current();
    boolean isRetriedInside =
        TransactionSynchronizationManager.getSynchronizations().contains(HANDLER_HAS_FAILED);
    if (keyed != null) {
      keyed.checkEarlyChanges();
    }
    isInHandler.set(true);
    try {
      Object result = call.proceed();
      if (isError(result)) {
        status.setRollbackOnly();
      } else if (isRetriedInside) { // Spring would roll back, and still return the success
        throw new IllegalStateException(
            "Advice has retried the handler inside its failed transaction, which cannot commit.");
      } else if (keyed == null) {
        TransactionSynchronizationManager.registerSynchronization(new AbortCheck(jdbc()));
      } else {
        keyed.forgetException(); // after a retry by an aspect, the response is a real success
        // Without a key, Spring commits here. So the response has to show an entity's new version,
        // and a violated constraint has to reach the application's exception handler.
        status.flush();
        keyed.noteFlush();
      }
      return result;
    } catch (Throwable exception) {
      status.setRollbackOnly(); // whatever the rules of an added @Transactional say
      if (keyed != null) {
        keyed.noteException(exception);
      } else if (status.isNewTransaction()) {
        TransactionSynchronizationManager.registerSynchronization(HANDLER_HAS_FAILED);
      }
      throw exception;
    } finally {
      isInHandler.remove();
    }
  }

  /** Spring would silently ignore the isolation level of a service that joins a transaction. */
  Object runService(MethodInvocation call, int isolation) throws Throwable {
    if (isInHandler.get()
        && TransactionSynchronizationManager.isActualTransactionActive()
        && currentIsolation() < isolation) {
      throw new IllegalStateException(
          call.getMethod()
              + " needs a stricter isolation level. Declare that level with @Transactional beside"
              + " @IdempotentTransaction.");
    }
    return call.proceed();
  }

  boolean poolHasIsolation(int level) {
    return pools.getIfUnique() != null && currentIsolation() >= level;
  }

  private int currentIsolation() {
    Integer declared = TransactionSynchronizationManager.getCurrentTransactionIsolationLevel();
    return declared != null ? declared : jdbc().execute(Connection::getTransactionIsolation);
  }

  private JdbcTemplate jdbc() {
    return new JdbcTemplate(pools.getObject());
  }

  private static boolean isError(Object result) {
    if (result instanceof ResponseEntity<?> entity) {
      return entity.getStatusCode().isError();
    }
    if (result instanceof ProblemDetail || result instanceof ErrorResponse) {
      return true;
    }
    return RequestContextHolder.getRequestAttributes() instanceof ServletRequestAttributes current
        && current.getResponse() != null
        && current.getResponse().getStatus() >= 400;
  }

  /** After a caught SQL error, COMMIT rolls back, but the driver reports a success. */
  private record AbortCheck(JdbcTemplate jdbc) implements TransactionSynchronization {
    @Override
    public void beforeCommit(boolean isReadOnly) {
      jdbc.execute("VALUES (1)"); // tests may run on HSQLDB, whose SELECT needs a FROM
    }
  }
}
