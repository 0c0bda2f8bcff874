package pgidempotency.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.transaction.annotation.Transactional;

/**
 * Makes a controller method {@link Transactional}, with or without a key. Any exception or error
 * response rolls the transaction back. The key is marked as used in that transaction, so after a
 * failure inside the method, the retry runs.
 *
 * <p>A transaction that writes nothing leaves no mark. Its page or redirect is not stored, so a
 * retry or a corrected form runs. That needs plain JDBC or Hibernate, because with other libraries
 * we cannot tell when they have written, so every commit marks. It also marks if the method has
 * suspended the transaction, as {@code REQUIRES_NEW} does, or has registered a callback, such as an
 * after-commit listener.
 *
 * <p>We see no write if the method writes only to a foreign table, on another thread, or on a
 * connection that Spring does not manage. Such a method runs again after a crash, a page or a
 * redirect. We also make a transaction without a write read-only, so a write in a hook that comes
 * after ours, such as that of a {@code DataSource} proxy, fails.
 *
 * <p>The response is stored after the commit. So retries get a 409 {@code outcome_unknown} after a
 * later 5xx or crash, such as that of an after-commit callback, or if the reply to a successful
 * {@code COMMIT} is lost. Spring skips after-commit callbacks in that last case, so use an outbox
 * table. A crash inside the method blocks the key for {@code takeover_after}, and a retry after
 * that time makes a request fail that is still running.
 *
 * <p>Services join the transaction as usual. A retry after a failure repeats whatever has happened
 * outside of it, such as an email, a write with {@code REQUIRES_NEW}, or the write of an
 * interceptor, an aspect or an exception handler.
 *
 * <p>For an isolation level or a timeout, add {@link Transactional} to the same method. The
 * application does not start if the method is asynchronous or read-only, names a propagation or a
 * transaction manager, or would lose a stricter isolation level that its class declares. A
 * read-only class's level does not apply to the method.
 *
 * <p>Advice that retries the method or falls back has to run outside of the transaction, so give
 * your aspect an {@code Order}. Otherwise a retry gets a 500, and a fallback loses its writes.
 *
 * <p>A service that declares a stricter isolation level throws, and the level of a {@code
 * TransactionTemplate} is ignored. If you catch an SQL error or a transactional service's
 * exception, a success becomes a 500, because the rows were rolled back.
 *
 * <p>The response to a temporary error of the database or to a failed optimistic lock is not
 * stored, so the retry runs, unless the method catches the lock's exception or a fallback succeeds.
 * With a key, a temporary error that nothing handles causes a 503.
 *
 * <p>The annotation needs the primary {@code DataSource} and its transaction manager. If that
 * transaction cannot reach the key, as under another role or in a tenant's database, the key is
 * marked just before the commit, so a failed commit can leave an unknown outcome too. The key is
 * marked first if the request is forwarded, or if an earlier filter has begun a transaction.
 */
@Documented
@Target(ElementType.METHOD)
@Retention(RetentionPolicy.RUNTIME)
@Transactional
public @interface IdempotentTransaction {}
