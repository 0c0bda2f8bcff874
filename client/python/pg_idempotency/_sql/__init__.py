"""Reads a handler's SQL and wraps the drivers' connections, for one transaction and own commits."""
