package pgidempotency.internal;

/** A pool for keys that knows the application's pool, from which it was copied. */
public interface CopiedPool {
  /** Replaces the application's connections, each as soon as it is idle. */
  void renewOriginal();
}
