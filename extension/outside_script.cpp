// Lets the extension's script run a statement that is no part of the extension. Only that script declares this
// function, and it drops the function again.
//
// PostgreSQL takes a GRANT in the script for one of the extension's own privileges, which pg_dump leaves out. And it
// makes a new table a member of the extension, so no dump would have its rows.
#include <string>

#include "pg/arguments.hpp"
#include "pg/spi.hpp"

PG_ENTRY(idempotency_outside_script, VOIDOID, TEXTOID) {
    const std::string statement(pg::Arguments(fcinfo).bytes(0, "statement"));
    const pg::Spi spi;
    // After an error, PostgreSQL ends the script, and clears the flag itself.
    const bool was_creating = creating_extension;
    creating_extension = false;
    pg::execute(statement);
    creating_extension = was_creating;
    return Datum{};
}
