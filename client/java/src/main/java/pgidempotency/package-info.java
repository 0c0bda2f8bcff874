/**
 * Idempotency-Key for servlet applications, with the keys in PostgreSQL. Begin with {@link
 * pgidempotency.AtMostOnceFilter}. This package needs only the servlet API and a JDBC pool.
 */
package pgidempotency;
