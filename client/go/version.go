// The check that the database is new enough for this package.

package idempotency

import "fmt"

const (
	neededMajor, neededMinor = 2, 1

	readVersion = "SELECT @schema@.idempotency_version()"
)

// findFunction returns a query for the schema of this function. An old installation may lack the
// function, so the query then finds an older function, with which we can name the version.
func findFunction(name string) string {
	names := "'{" + name + ",idempotency_version,idempotency_begin}'::name[]"
	return `
		SELECT proname::text AS function, pronamespace::regnamespace::text AS schema,
			probin IS NOT NULL AS is_compiled
		FROM pg_catalog.pg_proc
		WHERE proname = ANY (` + names + `)
		ORDER BY pg_catalog.array_position(` + names + `, proname),
			pg_catalog.has_schema_privilege(pronamespace, 'USAGE') DESC,
			pg_catalog.pg_function_is_visible(oid) DESC,
			pronamespace::regnamespace::text = 'idempotency' DESC
		LIMIT 1`
}

// readAndCheckVersion checks the installation in which findFunction has found this function. The
// argument read has to scan the result of readVersion.
func readAndCheckVersion(function string, read func(version *string) error) error {
	if function == "idempotency_begin" { // only the first release lacks idempotency_version
		return checkVersion("1.0")
	}
	var version string
	if err := read(&version); err != nil {
		return err
	}
	return checkVersion(version)
}

// checkVersion returns an error that says how to update, unless the version is new enough.
func checkVersion(version string) error {
	var major, minor int
	_, err := fmt.Sscanf(version, "%d.%d", &major, &minor)
	if err == nil && (major > neededMajor || major == neededMajor && minor >= neededMinor) {
		return nil
	}
	return fmt.Errorf("the database has pg_idempotency %s, but this package needs %d.%d or later. "+
		`To update the database, run "pg_idempotency setup DATABASE", or in a checkout `+
		`"migrations/migrate up DATABASE"`,
		version, neededMajor, neededMinor)
}
