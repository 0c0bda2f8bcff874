package pgidempotency;

/** A request whose body cannot be accepted. Its key is not claimed, so a retry can still run. */
final class Refusal extends Exception {
  private static final long serialVersionUID = 1;

  private final transient Reply problem;

  private Refusal(int status, String title, String detail) {
    super(detail);
    problem = Reply.problem(status, title, detail);
  }

  static Refusal tooLong() {
    return new Refusal(413, "Content Too Large", "The body of the request is too long.");
  }

  static Refusal incomplete() {
    return new Refusal(400, "Bad Request", "The body of the request is incomplete.");
  }

  Reply problem() {
    return problem;
  }
}
