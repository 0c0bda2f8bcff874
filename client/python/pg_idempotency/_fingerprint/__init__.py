"""The private helpers of fingerprint.py and forms.py, which keep and read a request's body."""
