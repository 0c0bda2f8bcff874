package pgidempotency.spring;

import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Notices that a handler works outside of its transaction: in another one, as with REQUIRES_NEW, or
 * in a callback. We cannot see what that work does, so it counts as a write.
 */
final class OutsideWork implements TransactionSynchronization {
  private boolean wasSuspended;

  private OutsideWork() {}

  /** Watches the current transaction from now on. */
  static void watch() {
    TransactionSynchronizationManager.registerSynchronization(new OutsideWork());
  }

  /** Whether the watched transaction has been suspended, or has a callback that is not ours. */
  static boolean exists() {
    return TransactionSynchronizationManager.getSynchronizations().stream()
        .anyMatch(OutsideWork::isShownBy);
  }

  private static boolean isShownBy(TransactionSynchronization callback) {
    return switch (callback) {
      case OutsideWork watch -> watch.wasSuspended;
      case MarkAtCommit _ -> false;
      default -> true;
    };
  }

  @Override
  public void suspend() {
    wasSuspended = true;
  }
}
