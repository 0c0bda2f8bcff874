/** Registers the filter in Spring Boot. Nothing else depends on Spring. */
package pgidempotency.spring;
