package pgidempotency.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.springframework.transaction.annotation.Transactional;

/**
 * Makes a controller method {@link Transactional}, with or without a key. The key and the response
 * commit in that transaction, so a client can safely retry after a 5xx or a crash. Any exception or
 * error response rolls the transaction back.
 *
 * <p>Services join the transaction as usual. A retry after a failure repeats whatever has happened
 * outside of it, such as an email or a write with {@code REQUIRES_NEW}.
 *
 * <p>For an isolation level or a timeout, add {@link Transactional} to the same method. The
 * application does not start if the method is asynchronous or read-only, names a propagation or a
 * transaction manager, or would lose a stricter isolation level that its class declares. A
 * read-only class's level does not apply to the method.
 *
 * <p>With a key, the commit comes after Spring MVC has made the response. client/docs/limits.md
 * lists what that changes. Hibernate checks {@code OPTIMISTIC_FORCE_INCREMENT} only at the commit,
 * so the response has the old version, and a conflict causes a 503.
 *
 * <p>A change to an entity while the response is made, such as a masked field, causes a 500 with a
 * key. We cannot tell whether it is intended if an aspect makes it, if it is in a collection or a
 * lazily loaded entity, or if JPA is used at that time. Then the change is saved, and the log
 * warns. The same holds behind an earlier {@code OpenEntityManagerInViewFilter}.
 *
 * <p>Do not use this annotation on a method that is retried, or whose fallback writes. With a key,
 * whatever follows an exception runs in the failed transaction, so both get a 500. An exception
 * handler's 200 or redirect counts as the report of an error: it is sent, and its writes are lost.
 * Without a key, a fallback loses its writes if it runs inside the transaction, as an aspect
 * without an {@code Order} does.
 *
 * <p>A service that declares a stricter isolation level throws, and the level of a {@code
 * TransactionTemplate} is ignored. If you catch an SQL error or a transactional service's
 * exception, a success becomes a 500, because the rows were rolled back.
 *
 * <p>With a key, these also cause a 500: a violated deferred constraint, a success after {@code
 * setRollbackOnly()}, a stream, a response above 8 MiB, and a transaction that an earlier filter or
 * a test has begun. The response to a Spring Security exception or to a failed optimistic lock is
 * not stored, so the retry runs, unless the method itself catches that exception. docs/limits.md
 * lists other responses that are not stored despite a final status.
 *
 * <p>With a key, a failed after-commit callback is only logged. If the reply to a successful {@code
 * COMMIT} is lost, the client still gets its response, but after-commit callbacks are skipped and
 * rollback callbacks may run.
 *
 * <p>The annotation needs the primary {@code DataSource} and its transaction manager, and holds a
 * connection while the handler runs. Compared with plain {@link Transactional}, it adds two round
 * trips with a key and one without. A forwarded request runs in at-most-once mode.
 */
@Documented
@Target(ElementType.METHOD)
@Retention(RetentionPolicy.RUNTIME)
@Transactional
public @interface IdempotentTransaction {}
