package pgidempotency.spring;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.EnumSet;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import javax.sql.DataSource;
import org.springframework.dao.ConcurrencyFailureException;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.event.TransactionPhase;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import pgidempotency.internal.Transaction;
import pgidempotency.internal.Warning;

/** The transaction of an annotated handler, begun early so that the filter can claim the key. */
final class SpringTransaction implements Transaction, TransactionSynchronization {
  private static final System.Logger LOGGER = System.getLogger("pgidempotency");
  private static final boolean HAS_HIBERNATE =
      BootFramework.has("org.hibernate.Session")
          && BootFramework.has("org.springframework.orm.jpa.EntityManagerHolder");

  private final String handler;
  private final PlatformTransactionManager manager;
  private final TransactionStatus status;
  private final Set<Warning> warnings = EnumSet.noneOf(Warning.class);
  private Connection connection;
  private Runnable exceptionListener;
  private Throwable exception;
  private boolean hasFallenBack;
  private long listenersAtException;
  private List<OrmSession> sessionsAtFlush = List.of();
  private List<OrmSession> sessionsAtReturn = List.of();
  private boolean isBeforeHandler = true;
  private boolean wasSuspended;
  private boolean hasOwnTimeout;
  private boolean isCommitting;
  private boolean hasCommitted;
  private boolean isLost;

  SpringTransaction(
      String handler,
      PlatformTransactionManager manager,
      TransactionDefinition definition,
      DataSource pool) {
    if (TransactionSynchronizationManager.isActualTransactionActive()) {
      throw new IllegalStateException(
          "@IdempotentTransaction cannot commit, because an earlier filter or a test has begun a"
              + " transaction. Remove that transaction for this route.");
    }
    this.handler = handler;
    this.manager = manager;
    status = manager.getTransaction(definition);
    try {
      if (!TransactionSynchronizationManager.hasResource(pool)) {
        throw new IllegalStateException(
            "@IdempotentTransaction needs a transaction manager for the primary DataSource.");
      }
      connection = DataSourceUtils.getConnection(pool);
      TransactionSynchronizationManager.registerSynchronization(this);
    } catch (RuntimeException error) {
      close();
      throw error;
    }
  }

  /** Returns null if the filter has not begun this thread's transaction. */
  static SpringTransaction current() {
    if (!TransactionSynchronizationManager.isSynchronizationActive()) {
      return null;
    }
    for (var callback : TransactionSynchronizationManager.getSynchronizations()) {
      if (callback instanceof SpringTransaction transaction) {
        return transaction;
      }
    }
    return null;
  }

  /** Spring MVC is about to bind a form onto the target. */
  void noteBinding(Object target) {
    // A view's model gets binders too.
    if (isBeforeHandler && sessions().stream().anyMatch(session -> session.manages(target))) {
      warnings.add(Warning.EARLY_CHANGE);
    }
  }

  /** Checks once: when the handler begins, or when the request has gone on without it. */
  void checkEarlyChanges() {
    if (isBeforeHandler && sessions().stream().anyMatch(session -> session.hasChangedEntity())) {
      warnings.add(Warning.EARLY_CHANGE);
    }
    isBeforeHandler = false;
  }

  void noteException(Throwable thrown) {
    exception = thrown;
    listenersAtException = countListeners();
    for (OrmSession session : sessions()) {
      session.discardWrites();
    }
    exceptionListener.run();
  }

  void forgetException() {
    exception = null;
  }

  /** The handler has returned, and its advice now resumes. */
  void noteFlush() {
    sessionsAtFlush = sessions();
  }

  /** The handler and all of its advice have returned, and Spring MVC now makes the response. */
  void noteReturn() {
    checkEarlyChanges();
    hasFallenBack = exception != null;
    if (!status.isRollbackOnly()) {
      sessionsAtReturn = sessionsAtFlush.isEmpty() ? sessions() : sessionsAtFlush;
      for (OrmSession session : sessionsAtReturn) {
        session.watch();
      }
    }
  }

  private static List<OrmSession> sessions() {
    return HAS_HIBERNATE ? OrmSession.ofThread() : List.of();
  }

  /** Other callbacks do not count, because libraries register them for reads too. */
  private static long countListeners() {
    return TransactionSynchronizationManager.getSynchronizations().stream()
        .filter(callback -> callback.getClass().getPackage() == TransactionPhase.class.getPackage())
        .count();
  }

  @Override
  public void onException(Runnable listener) {
    exceptionListener = listener;
  }

  @Override
  public boolean hasFallenBack() {
    return hasFallenBack;
  }

  @Override
  public List<String> unintendedChanges() {
    return sessionsAtReturn.stream()
        .flatMap(session -> session.unintendedChanges())
        .distinct()
        .toList();
  }

  @Override
  public Set<Warning> warningsOfSuccess() {
    checkEarlyChanges();
    if (sessionsAtReturn.stream().anyMatch(session -> session.maySaveLateChange())) {
      warnings.add(Warning.LATE_CHANGE);
    }
    if (hasCallbacks()) {
      warnings.add(Warning.LATE_CALLBACK);
    }
    return warnings;
  }

  @Override
  public boolean hasWorkSinceException() {
    return countListeners() > listenersAtException
        || sessions().stream().anyMatch(session -> session.hasUnflushedWrite());
  }

  @Override
  public boolean hasConflict() {
    return isConflict(exception);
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

  @Override
  public boolean isDisconnected() {
    try {
      return connection.isClosed();
    } catch (SQLException broken) {
      return true;
    }
  }

  @Override
  public Connection connection() {
    return connection;
  }

  @Override
  public String handler() {
    return handler;
  }

  @Override
  public Throwable exception() {
    return exception;
  }

  @Override
  public boolean wasSuspended() {
    return wasSuspended;
  }

  @Override
  public boolean hasCallbacks() {
    return TransactionSynchronizationManager.getSynchronizations().stream()
        .anyMatch(callback -> callback != this && !(callback instanceof LastStep));
  }

  @Override
  public void commitIf(Callable<Boolean> lastStep) {
    Callable<Boolean> step =
        () -> {
          isCommitting = lastStep.call();
          return isCommitting;
        };
    TransactionSynchronizationManager.registerSynchronization(new LastStep(status, step));
    try {
      manager.commit(status);
    } catch (Veto veto) {
      // Spring has rolled back, as the last step has asked.
    } catch (RuntimeException error) {
      if (!hasCommitted && isConflict(error)) { // Hibernate checks some versions only now
        throw new IllegalStateException(new SQLException(error.getMessage(), "40001", error));
      }
      if (!hasCommitted) {
        // On a lost connection, Spring throws the error of its rollback, which has no SQLSTATE.
        throw isLost
            ? new IllegalStateException(
                new SQLException("The connection was lost.", "08006", error))
            : error;
      }
      LOGGER.log(Level.ERROR, "A callback after the commit has failed.", error);
    }
  }

  @Override
  public void close() {
    try {
      if (!status.isCompleted()) {
        manager.rollback(status);
      }
    } catch (RuntimeException error) { // PostgreSQL rolls back when the session ends
      LOGGER.log(Level.WARNING, "The connection was lost before ROLLBACK: " + error.getMessage());
    }
  }

  /** Comes first, so that we learn of the commit even if another callback throws. */
  @Override
  public int getOrder() {
    return HIGHEST_PRECEDENCE;
  }

  @Override
  public void suspend() {
    wasSuspended = true;
  }

  /**
   * Gives ROLLBACK a deadline, because a server can go silent in a failover. COMMIT gets none,
   * because it may be waiting for a synchronous standby.
   */
  @Override
  public void beforeCompletion() {
    try {
      if (!isCommitting && connection.getNetworkTimeout() == 0) {
        connection.setNetworkTimeout(Runnable::run, (int) DEFAULT_TIMEOUT.toMillis());
        hasOwnTimeout = true;
      }
    } catch (SQLException closed) {
      // A closed connection cannot keep us waiting.
    }
  }

  @Override
  public void afterCommit() {
    hasCommitted = true;
  }

  @Override
  public void afterCompletion(int outcome) {
    try {
      isLost = connection.isClosed();
      if (hasOwnTimeout) {
        connection.setNetworkTimeout(Runnable::run, 0);
      }
    } catch (SQLException closed) {
      // Nobody will use this connection again.
    }
  }

  /**
   * Runs after the application's callbacks. If one of them has caught an SQL error, the step fails,
   * whereas the driver would report the COMMIT as a success.
   */
  private record LastStep(TransactionStatus status, Callable<Boolean> step)
      implements TransactionSynchronization {
    @Override
    public void beforeCommit(boolean isReadOnly) {
      if (status.isRollbackOnly()) {
        throw new IllegalStateException("A callback has marked the transaction as rollback-only.");
      }
      status.flush();
      boolean mayCommit;
      try {
        mayCommit = step.call();
      } catch (Exception error) {
        throw new IllegalStateException(error);
      }
      if (!mayCommit) {
        throw new Veto();
      }
    }
  }

  private static final class Veto extends RuntimeException {
    private static final long serialVersionUID = 1;
  }
}
