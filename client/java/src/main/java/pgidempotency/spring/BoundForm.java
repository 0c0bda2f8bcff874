package pgidempotency.spring;

import java.util.stream.IntStream;
import org.hibernate.Hibernate;
import org.hibernate.collection.spi.PersistentCollection;
import org.hibernate.engine.spi.EntityEntry;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.engine.spi.Status;

/**
 * An entity onto which Spring MVC binds a form. Without a key, no transaction is open by then, so a
 * rejected request does not write the entity. This class keeps our commit from writing it. It is
 * loaded only if Hibernate is present.
 *
 * <p>A validator's query still flushes the form. If we suspended flushing, a converter that finds
 * or creates a row would miss its own write, and create the row twice.
 */
final class BoundForm {
  private final OrmSession owner;
  private final SessionImplementor session;
  private final Object entityOrProxy;
  private boolean isBinding = true;
  private Object[] storedValues;
  private Object[] rejectedSnapshot;

  BoundForm(OrmSession owner, SessionImplementor session, Object entityOrProxy) {
    this.owner = owner;
    this.session = session;
    this.entityOrProxy = entityOrProxy;
  }

  void endBinding() {
    isBinding = false;
  }

  /**
   * Does nothing if the form has already reached the handler, or if a converter or validator has
   * used JPA, perhaps to save this entity.
   */
  void rejectIfBoundOnto(Object target) {
    boolean isRejected = isBinding && target == entityOrProxy;
    if (isRejected && !owner.hasBeenUsed() && Hibernate.isInitialized(entityOrProxy)) {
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
