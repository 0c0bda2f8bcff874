"""Django sends the signal pre_migrate only to apps that have this module."""
