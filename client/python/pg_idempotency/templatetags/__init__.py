"""The template tags of the Django app. Django finds them by the name of this folder."""
