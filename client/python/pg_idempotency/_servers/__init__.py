"""Notices what an ASGI or WSGI server does when a client hangs up."""
