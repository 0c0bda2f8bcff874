"""The private helpers of django.py, fastapi.py, flask.py and sqlalchemy.py."""
