package pgidempotency;

import java.lang.module.ModuleDescriptor.Version;
import java.util.Optional;

/** Finds our functions in the database, and says whether they are new enough for this package. */
final class Installation {
  static final String FIRST_VERSION = "1.0";
  static final String READ_VERSION = "SELECT %s.idempotency_version()";

  private static final Version NEEDED = Version.parse("2.1");
  private static final String FIND_FUNCTION =
      """
      SELECT proname::text AS function, pronamespace::regnamespace::text AS schema,
        pg_catalog.has_schema_privilege(pronamespace, 'USAGE') AS is_usable,
        quote_ident(current_user) AS role, probin IS NOT NULL AS is_compiled
      FROM pg_catalog.pg_proc
      WHERE proname = ANY (%1$s)
      ORDER BY pg_catalog.array_position(%1$s, proname),
        is_usable DESC, pg_catalog.pg_function_is_visible(oid) DESC,
        pronamespace::regnamespace::text = 'idempotency' DESC
      LIMIT 1
      """;

  private Installation() {}

  /**
   * Returns a query for the schema of this function. An old installation may lack the function, so
   * the query then finds an older function, with which we can name the version.
   */
  static String queryFor(String function) {
    return FIND_FUNCTION.formatted(
        "'{" + function + ",idempotency_version,idempotency_begin}'::name[]");
  }

  /** Takes the function that the query has found. Only FIRST_VERSION does not tell. */
  static boolean canReadVersion(String function) {
    return !function.equals("idempotency_begin");
  }

  /** Says how to update, unless the version is new enough. */
  static Optional<String> refusalOf(String version) {
    if (Version.parse(version).compareTo(NEEDED) >= 0) {
      return Optional.empty();
    }
    String refusal =
        "The database has pg_idempotency %s, but this package needs %s or later. To update the"
            + " database, run \"pg_idempotency setup DATABASE\", or in a checkout"
            + " \"migrations/migrate up DATABASE\".";
    return Optional.of(refusal.formatted(version, NEEDED));
  }
}
