package pgidempotency.spring;

import java.util.stream.IntStream;
import org.hibernate.FlushMode;
import org.hibernate.Hibernate;
import org.hibernate.collection.spi.PersistentCollection;
import org.hibernate.engine.spi.EntityEntry;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.engine.spi.Status;

/**
 * An entity onto which Spring MVC binds a form. Without a key, no transaction is open by then, so
 * neither a validator's query nor the end of a rejected request writes the entity. This class keeps
 * our transaction from writing it. It is loaded only if Hibernate is present.
 */
final class BoundForm {
  private final OrmSession owner;
  private final SessionImplementor session;
  private final Object entityOrProxy;
  private boolean isBinding = true;
  private Object[] storedValues;
  private Object[] rejectedSnapshot;

  /** Suspends the session's flush mode, which must be AUTO, until the binding ends. */
  BoundForm(OrmSession owner, SessionImplementor session, Object entityOrProxy) {
    this.owner = owner;
    this.session = session;
    this.entityOrProxy = entityOrProxy;
    session.setHibernateFlushMode(FlushMode.COMMIT);
  }

  void endBinding() {
    if (isBinding) {
      isBinding = false;
      session.setHibernateFlushMode(FlushMode.AUTO);
    }
  }

  /** Does nothing if the form has already reached the handler. */
  void reject() {
    if (isBinding && Hibernate.isInitialized(entityOrProxy)) {
      markUnchanged(Hibernate.unproxy(entityOrProxy));
      saveBesideOtherWrite(); // before a query can flush only a part of the form
    }
    endBinding();
  }

  /** The entity keeps the form's values, because the response may show them. */
  private void markUnchanged(Object entity) {
    EntityEntry entry = session.getPersistenceContext().getEntry(entity);
    if (entry == null
        || entry.getStatus() != Status.MANAGED
        || hasReplacedCollection(entity, entry)) {
      return;
    }
    storedValues = entry.getLoadedState();
    session.setReadOnly(entity, true);
    session.setReadOnly(entity, false); // which takes a new snapshot for the dirty check
    rejectedSnapshot = entry.getLoadedState();
  }

  /** Hibernate writes that collection despite a new snapshot, and would keep the old version. */
  private static boolean hasReplacedCollection(Object entity, EntityEntry entry) {
    Object[] stored = entry.getLoadedState();
    Object[] bound = entry.getPersister().getValues(entity);
    return IntStream.range(0, stored.length)
        .anyMatch(i -> stored[i] instanceof PersistentCollection<?> && stored[i] != bound[i]);
  }

  /**
   * Lets a rejected form count as a change again if another write is pending. Without a key, that
   * write's transaction would save the form too, under open-in-view.
   */
  void saveBesideOtherWrite() {
    if (rejectedSnapshot != null && owner.hasUnflushedWrite()) {
      System.arraycopy(storedValues, 0, rejectedSnapshot, 0, storedValues.length);
    }
  }
}
