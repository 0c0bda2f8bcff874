"""Generated handlers, which run without the package and behind it."""
