"""Exactly-once payments. Run with: gunicorn --threads 8 --bind 127.0.0.1:$PORT shop"""
import json
import os
import urllib.error
import urllib.parse
import urllib.request
import uuid
from datetime import timedelta

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection, models, transaction
from django.http import JsonResponse
from django.urls import path
from django.utils import timezone

url = urllib.parse.urlsplit(os.environ["DATABASE_URL"])
settings.configure(
    ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="only for this example", USE_TZ=True,
    LOGGING_CONFIG=None,  # errors go to stderr
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": url.path[1:],
                           "USER": url.username, "PASSWORD": url.password, "HOST": url.hostname,
                           "PORT": url.port, "CONN_MAX_AGE": 60, "ATOMIC_REQUESTS": True}})
application = get_wsgi_application()


class Payment(models.Model):
    reference = models.TextField()
    amount = models.IntegerField()

    class Meta:
        app_label, db_table = "shop", "payments"


class MailJob(models.Model):
    payment = models.ForeignKey(Payment, models.CASCADE)

    class Meta:
        app_label, db_table = "shop", "mail_jobs"


def mark(request, response):
    if claim := request.headers.get("Outrider-Claim"):
        with connection.cursor() as cursor:
            cursor.execute("SELECT outrider.mark(%s, %s, %s)",
                           [claim, response.status_code, response.content.decode()])


def pay(request):
    form = json.loads(request.body)
    if form["amount"] <= 0:
        return JsonResponse({"error": "the amount must be positive"}, status=422)
    with transaction.atomic():
        payment = Payment.objects.create(reference=form["reference"], amount=form["amount"])
        MailJob.objects.create(payment=payment)
        response = JsonResponse({"id": payment.id, "reference": payment.reference}, status=201)
        mark(request, response)
    return response


def account_of(request):
    """Placeholder for your authentication, such as request.user. Real code must not trust this header."""
    return request.headers["X-Account-Id"]


def charge(card, amount, idempotency_key):
    """Placeholder for your card network's SDK. Returns False on a decline, and raises on other failures."""
    call = urllib.request.Request(
        os.environ["CARD_NETWORK_URL"], json.dumps({"card": card, "amount": amount}).encode(),
        {"Content-Type": "application/json", "Idempotency-Key": idempotency_key})
    try:
        with urllib.request.urlopen(call, timeout=10):
            return True
    except urllib.error.HTTPError as error:
        if error.code == 402:
            return False
        raise


class Intent(models.Model):
    # Each shop that shares an account at the card network needs its own name. Never change that name.
    NAMESPACE = uuid.uuid5(uuid.NAMESPACE_DNS, "shop.example")

    id = models.UUIDField(primary_key=True)
    account = models.TextField()
    key = models.TextField()
    amount = models.IntegerField()
    state = models.TextField(default="open")
    created = models.DateTimeField(auto_now_add=True)

    class Meta:
        app_label, db_table = "shop", "intents"
        unique_together = [("account", "key")]


@transaction.non_atomic_requests
def pay_by_card(request):
    form = json.loads(request.body)
    amount = int(form["amount"]) if str(form["amount"]).isdecimal() else 0
    if amount <= 0:
        return JsonResponse({"error": "the amount must be a positive integer"}, status=422)

    account, key = str(account_of(request)), request.headers["Idempotency-Key"]
    # A failover can lose the intent, so its retry must get the same id. JSON keeps the two parts apart.
    intent_id = uuid.uuid5(Intent.NAMESPACE, json.dumps([account, key]))
    intent, _ = Intent.objects.get_or_create(
        account=account, key=key, defaults={"id": intent_id, "amount": amount})
    if intent.amount != amount:
        # The first amount may have been charged, so this is a conflict and not a rejection.
        return JsonResponse({"error": "this key belongs to another amount"}, status=409)

    if intent.state == "open":
        # This card network forgets a key after 24 hours, and would then charge again.
        if timezone.now() - intent.created > timedelta(hours=23):
            return JsonResponse({"error": "this payment needs a review"}, status=409)
        if not charge(form["card"], intent.amount, idempotency_key=str(intent.id)):
            return JsonResponse({"error": "the card was declined"}, status=402)

    with transaction.atomic():
        intent = Intent.objects.select_for_update().get(id=intent.id)
        if intent.state == "open":
            intent.state = "paid"
            intent.save()
            Payment.objects.create(reference=str(intent.id), amount=intent.amount)
        if intent.state != "paid":
            return JsonResponse({"error": f"this payment is {intent.state}"}, status=409)
        response = JsonResponse({"reference": intent.id}, status=201)
        mark(request, response)
    return response


urlpatterns = [path("pay", pay), path("pay-by-card", pay_by_card)]
