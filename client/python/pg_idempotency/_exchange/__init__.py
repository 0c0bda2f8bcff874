"""The private helpers of exchange.py and steps.py. They know no driver and no web framework."""
