"""Both modes on an engine of SQLAlchemy, which FastAPI and Flask share."""
