package pgidempotency.spring;

import java.sql.Connection;
import java.util.HashSet;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.dao.ConcurrencyFailureException;
import org.springframework.http.ProblemDetail;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.interceptor.TransactionAspectSupport;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.web.ErrorResponse;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;
import org.springframework.web.servlet.ModelAndView;
import pgidempotency.internal.Mark;

/** Rolls an annotated handler back after an error, and otherwise adds the mark to its commit. */
final class AtomicAdvice {
  private static final TransactionSynchronization HANDLER_HAS_FAILED =
      new TransactionSynchronization() {};

  private final ThreadLocal<Boolean> isInHandler = ThreadLocal.withInitial(() -> false);
  private final ObjectProvider<DataSource> pools;

  AtomicAdvice(ObjectProvider<DataSource> pools) {
    this.pools = pools;
  }

  /** Runs outside of all other advice, and so sees a failed commit, and what a fallback returns. */
  Object runAdvice(MethodInvocation call) throws Throwable {
    Mark mark = markOfRequest();
    if (mark == null || isInHandler.get()) {
      return call.proceed();
    }
    // An aspect may run the handler on another thread, which does not know the request.
    ((ProxyMethodInvocation) call).setUserAttribute(Mark.ATTRIBUTE, mark);
    try {
      Object result = call.proceed();
      if (!isError(result)) {
        mark.forgetErrors();
      }
      return result;
    } catch (Throwable exception) {
      mark.noteException(exception, isConflict(exception));
      throw exception;
    }
  }

  /** Runs inside of the transaction and of all other advice. */
  Object runHandler(MethodInvocation call) throws Throwable {
    if (isInHandler.get()) { // one handler calls another
      return call.proceed();
    }
    TransactionStatus status = TransactionAspectSupport.currentTransactionStatus();
    Mark mark = (Mark) ((ProxyMethodInvocation) call).getUserAttribute(Mark.ATTRIBUTE);
    Connection connection = mark == null ? null : connectionOfTransaction();
    boolean isRetriedInside =
        TransactionSynchronizationManager.getSynchronizations().contains(HANDLER_HAS_FAILED);
    if (mark != null) {
      mark.forgetErrors();
      OutsideWork.watch();
    }
    isInHandler.set(true);
    try {
      Object result = call.proceed();
      if (isError(result)) {
        status.setRollbackOnly();
        if (mark != null) {
          mark.noteRollback(connection);
        }
      } else if (isRetriedInside) { // Spring would roll back, and still return the success
        throw new IllegalStateException(
            "Advice has retried the handler inside its failed transaction, which cannot commit.");
      } else {
        TransactionSynchronizationManager.registerSynchronization(
            mark == null ? new AbortCheck(jdbc()) : new MarkAtCommit(mark, connection, jdbc()));
      }
      return result;
    } catch (Throwable exception) {
      status.setRollbackOnly(); // whatever the rules of an added @Transactional say
      if (status.isNewTransaction()) {
        TransactionSynchronizationManager.registerSynchronization(HANDLER_HAS_FAILED);
      }
      if (mark != null) {
        mark.noteException(exception, isConflict(exception));
        mark.noteRollback(connection);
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

  private Connection connectionOfTransaction() {
    DataSource pool = pools.getObject();
    if (!TransactionSynchronizationManager.hasResource(pool)) {
      throw new IllegalStateException(
          "@IdempotentTransaction needs a transaction manager for the primary DataSource.");
    }
    return DataSourceUtils.getConnection(pool);
  }

  /** Returns null if the request has no key, or if its key is marked already. */
  private static Mark markOfRequest() {
    return RequestContextHolder.getRequestAttributes() instanceof ServletRequestAttributes current
        ? (Mark) current.getRequest().getAttribute(Mark.ATTRIBUTE)
        : null;
  }

  /** Spring does not translate the exception of an EntityManager that a controller uses. */
  private static boolean isConflict(Throwable error) {
    var seen = new HashSet<Throwable>();
    for (Throwable cause = error; cause != null && seen.add(cause); cause = cause.getCause()) {
      if (cause instanceof ConcurrencyFailureException
          || cause.getClass().getName().equals("jakarta.persistence.OptimisticLockException")) {
        return true;
      }
    }
    return false;
  }

  private static boolean isError(Object result) {
    if (result instanceof ResponseEntity<?> entity) {
      return entity.getStatusCode().isError();
    }
    if (result instanceof ModelAndView page && page.getStatus() != null) {
      return page.getStatus().isError();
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
