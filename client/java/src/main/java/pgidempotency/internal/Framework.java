package pgidempotency.internal;

import jakarta.servlet.ServletContext;
import jakarta.servlet.http.HttpServletRequest;
import java.security.Principal;
import java.util.List;
import java.util.function.Consumer;

/**
 * What only the application's framework knows. It is an attribute of the ServletContext, so a
 * filter finds it however that filter was registered. The defaults describe a plain container.
 */
public interface Framework {
  /** The name of the attribute. */
  String ATTRIBUTE = Framework.class.getName();

  /** Where the name of a principal comes from. */
  enum NameSource {
    /** The name is a real id. */
    ID,
    /** The name is an object's toString(), which may be stable, and may contain a secret. */
    TEXT,
    /** The name is a class and an identity hash, so it differs for each copy of the user. */
    IDENTITY_HASH
  }

  /**
   * A mistake in the application's set-up, for the log.
   *
   * @param problem continues a sentence that begins with the route
   * @param remedy says what to change
   */
  record Risk(String problem, String remedy) {}

  /**
   * {@return the framework that serves a request}
   *
   * @param request the request, whose context can be null in a test
   */
  static Framework of(HttpServletRequest request) {
    ServletContext context = request.getServletContext();
    Object attribute = context == null ? null : context.getAttribute(ATTRIBUTE);
    return attribute instanceof Framework found ? found : new Framework() {};
  }

  /** {@return whether a graceful shutdown has begun} */
  default boolean isStopping() {
    return false;
  }

  /**
   * {@return where a principal's name comes from}
   *
   * @param principal the request's principal
   */
  default NameSource sourceOfName(Principal principal) {
    return NameSource.ID;
  }

  /**
   * {@return the mistakes that affect the current thread's request}
   *
   * @param options the filter's options, of which only the identity matters
   * @param hasTenants whether the option tenant is set
   */
  default List<Risk> risks(Object options, boolean hasTenants) {
    return List.of();
  }

  /**
   * {@return whether the framework's configuration keeps the response out of the database}
   *
   * @param request a request with a key
   */
  default boolean isSecret(HttpServletRequest request) {
    return false;
  }

  /**
   * {@return whether the framework rejects an oversized upload before any handler runs}
   *
   * @param request the upload
   */
  default boolean parsesUploadFirst(HttpServletRequest request) {
    return false;
  }

  /**
   * {@return the 4xx that the framework's filters make of an exception, and otherwise 500}
   *
   * @param exception an exception of the handler, or one of its causes
   */
  default int statusOf(Throwable exception) {
    return 500;
  }

  /**
   * {@return whether the handler's transaction will commit the {@link Mark}}
   *
   * @param request a request whose body has been read
   */
  default boolean marksInTransaction(HttpServletRequest request) {
    return false;
  }

  /**
   * Waits for the end of a transaction that an earlier filter has begun.
   *
   * @param request the current thread's request
   * @param callback learns whether that transaction has certainly committed
   * @return false if there is no such transaction, so the callback will not run
   */
  default boolean afterOuterTransaction(HttpServletRequest request, Consumer<Boolean> callback) {
    return false;
  }

  /** Throws the exception that an earlier filter turns into a 403, if the framework has one. */
  default void denyAccess() {}
}
