"""The private helpers of transaction.py. They run a handler's transactions on one connection."""
