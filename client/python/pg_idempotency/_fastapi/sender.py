"""Finds out who has sent a FastAPI request, by asking the options principal, guest and tenant.

Any of them may read the body, which the endpoint needs too. So they read a recording, which
begins only when one of them asks, because a stranger's upload should be refused unread.
"""

import functools
import inspect
from collections.abc import Callable
from typing import Any

from fastapi import Request
from fastapi.routing import APIRoute

from pg_idempotency._base.failure import Doomed
from pg_idempotency._base.keys import checked_guest, checked_tenant, checked_user
from pg_idempotency._base.log import RequestLog
from pg_idempotency._exchange.messages import is_refusal
from pg_idempotency._fastapi import asgi, private, threads
from pg_idempotency._fastapi.dependency import Dependency
from pg_idempotency._fastapi.exceptions import response_to

Source = Callable[[Request], object] | Dependency


def no_guest(request: Request) -> None:
    return None


class Sender:
    def __init__(
        self,
        request: Request,
        route: APIRoute,
        recording: asgi.LazyRecording,
        log: RequestLog,
        has_async_engine: bool,
    ) -> None:
        self._request = request
        self._route = route
        self._recording = recording
        self._log = log
        self._has_async_engine = has_async_engine

    async def user(self, principal: Source, guest: Source) -> str | None:
        """Returns the user's id, or else the guest's, or None."""
        user = checked_user(await self._principal(principal), self._log)
        user = user or checked_guest(await self._guest(principal, guest), self._log)
        if user is None and self._recording.has_begun:
            await self._recording.whole()  # a time limit of the application may have cut it off
        return user

    async def tenant(self, tenant: Source) -> str | None:
        return checked_tenant(await self.ask(tenant), self._log)

    async def ask(self, source: Source) -> object:
        if not isinstance(source, Dependency):
            return await _awaited(source(self._request))
        try:
            return await self._solve(source)
        except Doomed as error:
            self._log.report_doom(error)
            raise
        finally:
            self._recording.check()

    async def _principal(self, principal: Source) -> object:
        """Returns the result of the option principal, or None if its Depends() ends with a 4xx.

        We do not send that 4xx, because the route may be public. The request goes on without a key,
        and the route's own dependencies decide whether to reject it.
        """
        if not isinstance(principal, Dependency):
            return await self.ask(principal)
        try:
            return await self.ask(principal)
        except Exception as error:
            self._recording.check()  # TooLarge must not count as "no user"
            response = await self._with_copy(functools.partial(response_to, error=error))
            if not is_refusal(response.status_code):
                raise
            return None

    async def _guest(self, principal: Source, guest: Source) -> object:
        """After a Depends() for the principal, even a plain function may use up the stream."""
        if guest is no_guest:
            return None
        if isinstance(guest, Dependency) or not isinstance(principal, Dependency):
            return await self.ask(guest)
        if type(self._request) is not Request:  # it gets no copy
            await self._recording.whole()
        return await self._with_copy(guest)

    async def _with_copy(self, function: Callable[[Request], Any]) -> Any:
        """Calls a function of the application, and leaves the body to later readers."""
        if type(self._request) is not Request:  # a copy would lack the members of that subclass
            return await self.ask(function)
        copy = self._recording.copy_of_request()
        private.starlette_copy_attributes(self._request, copy)
        try:
            return await _awaited(function(copy))
        finally:
            private.starlette_copy_attributes(copy, self._request)
            self._recording.check()

    async def _solve(self, dependency: Dependency) -> object:
        if not self._may_read_body_later():
            await self._recording.whole()
        request = self._recording.copy_of_request()
        if self._has_async_engine:
            return await dependency.solve(request, self._route.path_format)
        async with threads.admitted():
            return await dependency.solve(request, self._route.path_format)

    def _may_read_body_later(self) -> bool:
        """A long body can wait until a dependency asks for it, since that may refuse the client.

        FastAPI itself reads a body that the route declares before any dependency.

        A dependency keeps its slot of threads.admitted() while it reads, so slow uploads must not
        get all slots. We cannot give up the slot meanwhile, because the dependency may hold a
        connection, and would then wait for requests that wait for that connection.
        """
        if self._route.body_field is not None or asgi.has_short_body(self._request):
            return False
        return self._has_async_engine or threads.has_spare_slot()


async def _awaited(result: object) -> object:
    return await result if inspect.isawaitable(result) else result
