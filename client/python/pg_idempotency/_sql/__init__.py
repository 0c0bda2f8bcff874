"""The SQL of a handler and the connections of drivers, which both guarantees need."""
