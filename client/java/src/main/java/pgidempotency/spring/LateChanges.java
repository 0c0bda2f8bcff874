package pgidempotency.spring;

import java.util.HashMap;
import java.util.Map;
import org.hibernate.Session;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Notices a change to an entity after the handler has returned, such as a masked field in the
 * response. Without a key, Spring has committed by then, so nothing would save that change. This
 * class is loaded only if Hibernate is present.
 */
final class LateChanges {
  private final Map<EntityManagerHolder, Integer> usesAtReturn = new HashMap<>();

  /** Begins to watch the thread's sessions, which must just have been flushed. */
  LateChanges() {
    for (Object resource : TransactionSynchronizationManager.getResourceMap().values()) {
      // A session can be dirty even now, if an entity has an attribute without equals().
      if (resource instanceof EntityManagerHolder holder && !isDirty(holder)) {
        usesAtReturn.put(holder, usesOf(holder));
      }
    }
  }

  /** Whether the application has used JPA since then, so that it may mean to save something. */
  boolean mayBeIntended() {
    return usesAtReturn.keySet().stream().anyMatch(held -> usesOf(held) != usesAtReturn.get(held));
  }

  void refuseUnintended() {
    if (!mayBeIntended() && usesAtReturn.keySet().stream().anyMatch(LateChanges::isDirty)) {
      throw new IllegalStateException(
          "An entity was changed after the handler had returned, which only a request with a key"
              + " would save. Change a copy for the response, or save it through a repository.");
    }
  }

  /** Spring counts the calls of its shared EntityManager, but has no getter for that count. */
  private static int usesOf(EntityManagerHolder holder) {
    int uses = 0;
    for (; holder.isOpen(); uses++) {
      holder.released();
    }
    for (int restored = 0; restored < uses; restored++) {
      holder.requested();
    }
    return uses;
  }

  private static boolean isDirty(EntityManagerHolder holder) {
    return holder.getEntityManager() instanceof Session session && session.isDirty();
  }
}
