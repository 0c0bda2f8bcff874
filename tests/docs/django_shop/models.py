"""The model of the Django project that tests/docs/packages.sh makes."""

from django.db import models


class Order(models.Model):
    sku = models.TextField()
