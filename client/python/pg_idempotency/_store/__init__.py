"""Calls our SQL functions, and decides which of their errors are worth another attempt."""
