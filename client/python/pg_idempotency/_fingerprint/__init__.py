"""Keeps and reads the body of a request, for its fingerprint and for the key of a form."""
