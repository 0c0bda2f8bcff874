"""The private part of the adapter for Django."""
