package pgidempotency.spring;

import jakarta.transaction.Synchronization;
import java.sql.Connection;
import org.hibernate.Session;
import org.hibernate.Transaction;
import org.springframework.orm.jpa.EntityManagerHolder;

/** Reaches the moment after Hibernate's last flush. It is loaded only if Hibernate is present. */
final class HibernateCommit {
  private HibernateCommit() {}

  /**
   * Runs the work when Hibernate has written its changes, just before it commits the connection.
   * Returns false, and never runs the work, if that commit does not belong to this resource.
   */
  static boolean runBefore(Object resource, Connection connection, Runnable work) {
    if (!(resource instanceof EntityManagerHolder holder)
        || !(holder.getEntityManager().getDelegate() instanceof Session session)) {
      return false;
    }
    Transaction transaction = session.getTransaction();
    if (!transaction.isActive() || session.doReturningWork(own -> own) != connection) {
      return false;
    }
    transaction.registerSynchronization(
        new Synchronization() {
          @Override
          public void beforeCompletion() {
            work.run();
          }

          @Override
          public void afterCompletion(int status) {}
        });
    return true;
  }
}
