-- The command that applies what is pending. It finds the schema.
-- $1: the path of the script migrate
format('$ %s up "$CONNINFO"', $1::text)
