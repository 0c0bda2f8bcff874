package pgidempotency.spring;

import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.BiPredicate;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.hibernate.collection.spi.PersistentCollection;
import org.hibernate.engine.spi.EntityEntry;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.engine.spi.Status;
import org.hibernate.proxy.HibernateProxy;
import org.hibernate.type.Type;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * A Hibernate session at the moment when Spring would have begun or ended its transaction, had the
 * request no key. This class is loaded only if Hibernate is present.
 *
 * <p>Session.isDirty() is no proof of a change. It is also true for a value without equals(), and
 * after a getter has sorted a list. So we look at the entities through Hibernate's SPI.
 */
final class OrmSession {
  private final EntityManagerHolder holder;
  private final SessionImplementor session;
  private final Set<Object> unchanged = Collections.newSetFromMap(new IdentityHashMap<>());
  private final int firstUses;
  private int uses;

  private OrmSession(EntityManagerHolder holder) {
    this.holder = holder;
    session = (SessionImplementor) holder.getEntityManager().getDelegate();
    firstUses = countUses();
  }

  static List<OrmSession> ofThread() {
    return TransactionSynchronizationManager.getResourceMap().values().stream()
        .filter(EntityManagerHolder.class::isInstance)
        .map(EntityManagerHolder.class::cast)
        .filter(OrmSession::isInTransaction)
        .map(OrmSession::new)
        .toList();
  }

  private static boolean isInTransaction(EntityManagerHolder holder) {
    return holder.getEntityManager().getDelegate() instanceof SessionImplementor session
        && session.accessTransaction().isActive();
  }

  /** Forgets the writes that a failed handler has not flushed, as a rollback would. */
  void discardWrites() {
    if (hasUnflushedWrite()) {
      session.clear();
    }
  }

  boolean hasUnflushedWrite() {
    return entities()
        .anyMatch(entity ->
            !entity.getValue().isExistsInDatabase()
                || entity.getValue().getStatus().isDeletedOrGone()
                || hasChanged(entity)
                || hasChangedCollection(entity));
  }

  boolean manages(Object object) {
    if (object instanceof HibernateProxy proxy) {
      return proxy.getHibernateLazyInitializer().getSession() == session;
    }
    return session.getPersistenceContext().isEntryFor(object);
  }

  boolean hasChangedEntity() {
    return entities().anyMatch(entity -> hasChanged(entity) || hasChangedCollection(entity));
  }

  void watch() {
    uses = countUses();
    entities().filter(entity -> !hasChanged(entity)).forEach(one -> unchanged.add(one.getKey()));
  }

  /**
   * Names the properties that have changed since watch(). After a use of JPA, a change may be
   * intended. Behind OpenEntityManagerInViewFilter's proxy, a later service may rightly have made
   * it.
   */
  Stream<String> unintendedChanges() {
    boolean isBehindViewFilter = holder.getEntityManager() != session;
    if (countUses() != uses || isBehindViewFilter) {
      return Stream.empty();
    }
    return entities()
        .filter(entity -> unchanged.contains(entity.getKey()))
        .flatMap(entity -> dirtyProperties(entity, this::equalsItsCopy).stream());
  }

  /** A use of JPA counts too, because it may have flushed the change. */
  boolean maySaveLateChange() {
    boolean hasUsedJpa = uses != firstUses || countUses() != uses;
    return hasUsedJpa || hasUnflushedWrite() || entities().anyMatch(this::mayHaveChanged);
  }

  private Stream<Map.Entry<Object, EntityEntry>> entities() {
    return Arrays.stream(session.getPersistenceContext().reentrantSafeEntityEntries());
  }

  private boolean hasChanged(Map.Entry<Object, EntityEntry> entity) {
    return !dirtyProperties(entity, this::equalsItsCopy).isEmpty();
  }

  /** A value without equals() is always dirty, so we cannot tell whether it has changed. */
  private boolean mayHaveChanged(Map.Entry<Object, EntityEntry> entity) {
    return !dirtyProperties(entity, (type, value) -> true).isEmpty();
  }

  private List<String> dirtyProperties(
      Map.Entry<Object, EntityEntry> entity, BiPredicate<Type, Object> counts) {
    Object[] loaded = entity.getValue().getLoadedState(); // null if the entity is read-only
    if (loaded == null || entity.getValue().getStatus() != Status.MANAGED) {
      return List.of();
    }
    var persister = entity.getValue().getPersister();
    Object[] values = persister.getValues(entity.getKey());
    Type[] types = persister.getPropertyTypes();
    try {
      int[] dirty = persister.findDirty(values, loaded, entity.getKey(), session);
      if (dirty == null) {
        return List.of();
      }
      return IntStream.of(dirty)
          .filter(i -> !isNewEmptyCollection(types[i], loaded[i], values[i]))
          .filter(i -> counts.test(types[i], values[i]))
          .mapToObj(i -> persister.getEntityName() + "." + persister.getPropertyNames()[i])
          .toList();
    } catch (RuntimeException unsavedReference) {
      return List.of(persister.getEntityName());
    }
  }

  /** Many getters replace null with an empty collection, which has no rows either. */
  private static boolean isNewEmptyCollection(Type type, Object loaded, Object value) {
    if (!type.isCollectionType() || loaded != null) {
      return false;
    }
    return value instanceof Collection<?> collection && collection.isEmpty()
        || value instanceof Map<?, ?> map && map.isEmpty();
  }

  private boolean equalsItsCopy(Type type, Object value) {
    return !type.isDirty(type.deepCopy(value, session.getFactory()), value, session);
  }

  private static boolean hasChangedCollection(Map.Entry<Object, EntityEntry> entity) {
    return Stream.of(entity.getValue().getPersister().getValues(entity.getKey()))
        .anyMatch(value -> value instanceof PersistentCollection<?> rows && rows.isDirty());
  }

  /** Spring counts the calls of its shared EntityManager, but has no getter for that count. */
  private int countUses() {
    int count = 0;
    for (; holder.isOpen(); count++) {
      holder.released();
    }
    for (int restored = 0; restored < count; restored++) {
      holder.requested();
    }
    return count;
  }
}
