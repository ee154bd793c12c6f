"""Commits each fenced request together with its mark. Put "fence.Fence" last in MIDDLEWARE."""
import json
import os

from django.db import connection, transaction

FENCED_PATHS = ("/payments",)  # prefixes
REQUIRE_CLAIM = "REQUIRE_CLAIM" in os.environ
FREES_KEY = {401, 403, 404, 405, 409, 421, 425, 429}
MARK = """SELECT outrider.mark(%(claim)s, %(status)s, %(body)s::bytea, %(fields)s::jsonb)
          WHERE %(status)s < 300 OR pg_current_xact_id_if_assigned() IS NOT NULL"""


class Fence:
    def __init__(self, get_response):
        self.get_response = get_response

    def __call__(self, request):
        claim = request.headers.get("Outrider-Claim")
        listed = request.method in ("POST", "PATCH") and request.path_info.startswith(FENCED_PATHS)
        if not claim and not listed:
            return self.get_response(request)
        if REQUIRE_CLAIM and not claim:
            raise RuntimeError("the request has no Outrider-Claim")

        # Inside this block, atomic() makes a savepoint, and on_commit() waits for the block's end.
        request.view_raised = False
        with transaction.atomic():
            response = self.get_response(request)
            if request.view_raised or response.status_code >= 500 or response.status_code in FREES_KEY:
                transaction.set_rollback(True)
            else:
                mark(claim, response)
        return response

    # Django turns each exception into a response, and some into a 400.
    def process_exception(self, request, exception):
        request.view_raised = True


def mark(claim, response):
    with connection.cursor() as cursor:
        if not claim:
            # Like the mark, this fails if the view has swallowed an error that aborted the transaction.
            cursor.execute("SELECT 1")
            return
        cookies = [cookie.OutputString() for cookie in response.cookies.values()]
        cursor.execute(MARK, {"claim": claim, "status": response.status_code, "body": response.content,
                              "fields": json.dumps({"Set-Cookie": cookies, **response.headers})})
