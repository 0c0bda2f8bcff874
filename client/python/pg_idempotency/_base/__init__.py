"""What all other layers use: errors, the log, keys, the context of a request, and the installer."""
