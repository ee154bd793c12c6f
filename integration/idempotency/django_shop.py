"""A Django shop in one file, with sessions, CSRF protection and a plain HTML form. It has no support for
idempotency keys.

Each order is a line in the file `orders`. The view is slow: it returns when the file `gate` exists.
"""
import pathlib
import time

from django.conf import settings
from django.contrib import messages
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.middleware.csrf import get_token
from django.shortcuts import redirect
from django.urls import path


def form(request):
    request.session["cart"] = "one book"
    return HttpResponse(f"""<form method="post" action="/orders/">
        <input type="hidden" name="csrfmiddlewaretoken" value="{get_token(request)}">
        <button style="width: 300px; height: 200px">Order</button></form>""")


def order(request):
    with open("orders", "a") as file:
        file.write(request.session["cart"] + "\n")
    while not pathlib.Path("gate").exists():
        time.sleep(0.01)
    # The message travels in a cookie, so the confirmation needs this response's Set-Cookie.
    messages.success(request, "Thank you for your order")
    return redirect("/thanks/")


def thanks(request):
    return HttpResponse("".join(f"<p>{message}</p>" for message in messages.get_messages(request)))


settings.configure(
    ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="test",
    SESSION_ENGINE="django.contrib.sessions.backends.file", SESSION_FILE_PATH=".",
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware",
                "django.middleware.csrf.CsrfViewMiddleware",
                "django.contrib.messages.middleware.MessageMiddleware"])
urlpatterns = [path("", form), path("orders/", order), path("thanks/", thanks)]
application = get_wsgi_application()
