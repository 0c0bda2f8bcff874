"""The parts of django.py, fastapi.py, flask.py and sqlalchemy.py."""
