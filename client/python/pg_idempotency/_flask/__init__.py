"""The private part of the adapter for Flask."""
