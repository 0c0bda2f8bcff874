"""The parts of transaction.py, which make one connection serve all transactions of a handler."""
