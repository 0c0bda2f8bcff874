"""Empty on purpose: apps.py needs pre_migrate, which Django sends only to apps with models.py."""
