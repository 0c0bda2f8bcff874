"""Claims the key, runs the handler and stores its response. It knows no driver and no framework."""
