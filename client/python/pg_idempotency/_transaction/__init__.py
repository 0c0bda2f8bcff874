"""One transaction: runs the handler's own transactions on the connection of its request."""
