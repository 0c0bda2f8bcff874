package pgidempotency.internal;

/**
 * A way in which a key may change a route's rows. We cannot tell whether it does, so healthy routes
 * get these warnings too, and each has a logger of its own that the application can silence.
 */
public enum Warning {
  /** The transaction is already open while the framework prepares the handler's arguments. */
  EARLY_CHANGE(
      "forms",
      "binds a form onto an entity, or changes one before its handler. With a key, that can be"
          + " saved although the form is rejected. Bind onto a plain object, and change the entity"
          + " in the method.",
      "every rejected form gets a 4xx, no validator uses the database, and each change is meant to"
          + " be saved"),

  /** The transaction is still open while the framework makes the response. */
  LATE_CHANGE(
      "entities",
      "may change entities after its handler has returned, and with a key every such change is"
          + " saved. If you change an entity only for the response, change a copy instead. A JSON"
          + " or converted value must equal its reloaded copy, or each flush raises the entity's"
          + " version.",
      "those values are equal, and later code only reads or means to save its changes"),

  /** Callbacks run at the commit, which comes late. */
  LATE_CALLBACK(
      "listeners",
      "has transaction listeners or callbacks, and with a key they run after aspects and"
          + " interceptors have ended, even for an event from outside of a transaction. Pass"
          + " thread-local values like a tenant in the event, and publish it in the method.",
      "you do that already, and the response does not need their changes"),

  /** The key does not cover another transaction. */
  OUTSIDE_WORK(
      "propagation",
      "works outside of its transaction, as with REQUIRES_NEW. A retry after a failure repeats"
          + " that work.",
      "the work is safe to repeat"),

  /** Nothing commits once the handler has thrown. */
  SUCCESS_AFTER_EXCEPTION(
      "fallbacks",
      "sends a success after its handler has thrown, but with a key the whole transaction is"
          + " rolled back, including what a fallback or an exception handler has written. If such"
          + " code writes, remove @IdempotentTransaction from this route.",
      "only the method writes");

  private final String topic;
  private final String advice;
  private final String harmlessIf;

  Warning(String topic, String advice, String harmlessIf) {
    this.topic = topic;
    this.advice = advice;
    this.harmlessIf = harmlessIf;
  }

  /** {@return the name of this warning's logger} */
  public String logger() {
    return "pgidempotency." + topic;
  }

  /** {@return the text, which continues a sentence that begins with the route} */
  public String text() {
    return "%s Ignore this warning if %s. To silence it, set logging.level.%s=error."
        .formatted(advice, harmlessIf, logger());
  }
}
