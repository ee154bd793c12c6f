"""A shop whose views know nothing of keys: gunicorn --threads 8 --bind 127.0.0.1:$PORT shop"""
import json
import os
import time
import urllib.parse

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import models, transaction
from django.http import HttpResponse, JsonResponse
from django.urls import path

url = urllib.parse.urlsplit(os.environ["DATABASE_URL"])
settings.configure(
    ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="only for this example",
    MIDDLEWARE=["fence.Fence"],
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": url.path[1:],
                           "USER": url.username, "PASSWORD": url.password, "HOST": url.hostname,
                           "PORT": url.port, "CONN_MAX_AGE": 60}})
application = get_wsgi_application()

# The lamp is sold out, and the sofa's warehouse is down. Any other item raises an exception.
STATUS_OF_ITEM = {"book": 201, "lamp": 409, "sofa": 503}


class Order(models.Model):
    reference = models.TextField()

    class Meta:
        app_label, db_table = "shop", "orders"


class Payment(models.Model):
    reference = models.TextField()

    class Meta:
        app_label, db_table = "shop", "payments"


class Declined(Exception):
    pass


def charge(card):
    time.sleep(0.02)
    if card == "expired":
        raise Declined


def mail_receipt(reference):
    time.sleep(0.02)
    print(f"mailed {reference}", flush=True)


def pay(request):
    form = json.loads(request.body)
    if not form.get("reference"):
        return HttpResponse(status=422)
    Order.objects.create(reference=form["reference"])
    try:
        with transaction.atomic():
            payment = Payment.objects.create(reference=form["reference"])
            transaction.on_commit(lambda: mail_receipt(payment.reference))
            charge(form["card"])
    except Declined:
        return HttpResponse(status=402)
    return JsonResponse({"id": payment.id, "reference": payment.reference},
                        status=STATUS_OF_ITEM[form["item"]], headers={"Location": f"/payments/{payment.id}"})


urlpatterns = [path("payments", pay), path("ping", lambda request: HttpResponse())]
