"""Commits each fenced request together with its mark, for SQLAlchemy's synchronous Session.

Put the fenced paths into APIRouter(route_class=fenced_route(SESSIONMAKER)).
Their handlers take `db=Depends(transaction)`.
"""
import asyncio
import contextlib
import functools
import inspect
import json
import os

from fastapi import Request
from fastapi.routing import APIRoute
from sqlalchemy import text
from starlette.exceptions import HTTPException

REQUIRE_CLAIM = "REQUIRE_CLAIM" in os.environ
FREES_KEY = {401, 403, 404, 405, 409, 421, 425, 429}
MARK = text("""SELECT outrider.mark(:claim, :status, CAST(:body AS bytea), CAST(:fields AS jsonb))
               WHERE :status < 300 OR pg_current_xact_id_if_assigned() IS NOT NULL""")


class Savepoints:
    """Makes a handler's own transactions savepoints. None is released, which would fire after_commit."""

    def commit(self):
        self.begin_nested()
        if self.expire_on_commit:
            self.expire_all()

    def rollback(self):
        self.get_nested_transaction().rollback()
        self.begin_nested()

    def close(self):
        self.rollback()

    def begin(self, **options):
        return super().begin(**options) if options else self.own_transaction()

    @contextlib.contextmanager
    def own_transaction(self):
        self.commit()
        try:
            yield self
            self.commit()
        except BaseException:
            self.rollback()
            raise

    def commit_request(self, claim, response):
        if response.status_code >= 400:
            # A refusal keeps only what the handler has committed.
            self.rollback()
        self.dispatch.before_commit(self)
        self.flush()
        if claim:
            fields = {name: response.headers.getlist(name) for name in response.headers}
            self.execute(MARK, {"claim": claim, "status": response.status_code, "body": response.body,
                                "fields": json.dumps(fields)})
        else:
            # Like the mark, this fails if the handler has swallowed an error that aborted the transaction.
            self.execute(text("SELECT 1"))
        self.connection().get_transaction().commit()
        self.dispatch.after_commit(self)

    def close_request(self):
        super().close()
        # A background task may go on with this session, and its commits must be real.
        self.__class__ = self.plain_class


async def transaction(request: Request):
    return request.state.db


async def respond(handler, request):
    try:
        return await handler(request)
    except HTTPException as refusal:
        # This exception is FastAPI's way to respond, so the status decides about the handler's own commits.
        await asyncio.to_thread(request.state.db.rollback)
        renderers = request.app.exception_handlers
        render = next(renderers[kind] for kind in type(refusal).__mro__ if kind in renderers)
        response = render(request, refusal)
        return await response if inspect.isawaitable(response) else response


async def run_tasks(tasks, db, objects):
    """Gives the closed session its objects back, so that background tasks can load expired attributes."""
    try:
        db.add_all(objects)
        db.rollback()  # add_all() has begun a transaction
        await tasks()
    finally:
        await asyncio.to_thread(db.close)


def fenced_route(sessions):
    class RequestSession(Savepoints, sessions.class_):
        plain_class = sessions.class_

    async def fenced(handler, request):
        claim = request.headers.get("Outrider-Claim")
        if REQUIRE_CLAIM and not claim and request.method in ("POST", "PATCH"):
            raise RuntimeError("the request has no Outrider-Claim")
        db = request.state.db = RequestSession(**sessions.kw)
        db.begin_nested()
        # FastAPI's own threads may all be waiting for a connection, so asyncio's threads end the transaction.
        try:
            response = await respond(handler, request)
            if response.status_code >= 500 or response.status_code in FREES_KEY:
                response.background = None
            else:
                await asyncio.to_thread(db.commit_request, claim, response)
            if response.background:
                response.background = functools.partial(run_tasks, response.background, db, list(db))
            return response
        finally:
            await asyncio.to_thread(db.close_request)

    class FencedRoute(APIRoute):
        def get_route_handler(self):
            handler = super().get_route_handler()

            async def handle(request):
                return await fenced(handler, request)

            return handle

    return FencedRoute
