"""The smallest Django project around the recipe's views."""

import logging

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.urls import get_resolver

import diarchy

with diarchy.Client.from_env() as client:  # a request before the fork, as the manual allows it
    client.kv("kv").get("setting")

settings.configure(ROOT_URLCONF="views", ALLOWED_HOSTS=["*"], SECRET_KEY="test")
application = get_wsgi_application()
get_resolver().check()  # imports the views before the fork
logging.getLogger("django.request").addHandler(errors := logging.StreamHandler())
errors.setLevel(logging.ERROR)
