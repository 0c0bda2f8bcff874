"""The parts of fingerprint.py and forms.py, which keep and read the body of a request."""
