"""Reads a streamed response in order to store it.

If the stream is too long or fails, the client still gets what it would get without a key.
"""

import time
from collections.abc import AsyncIterator, Iterator

from pg_idempotency._exchange import messages
from pg_idempotency._exchange.messages import HandlerResponse


class StreamStart:
    """The parts of a stream up to its end, its error, or the limits of a stored response."""

    def __init__(self, content_type: str) -> None:
        self.parts: list[bytes] = []
        self.has_ended = False
        self._error: Exception | None = None
        self._size = 0
        self._deadline = time.monotonic() + messages.STREAM_SECONDS
        self._is_live = content_type.startswith("text/event-stream")  # its client cannot wait

    @property
    def has_room(self) -> bool:
        is_in_time = not self._is_live and time.monotonic() <= self._deadline
        return is_in_time and self._size <= messages.STREAM_SIZE

    @property
    def goes_on(self) -> bool:
        """Whether code of the handler still has to run for the rest."""
        return not self.has_ended and self._error is None

    def add(self, part: bytes) -> None:
        self.parts.append(part)
        self._size += len(part)

    def read(self, stream: Iterator[bytes]) -> None:
        try:
            while self.has_room:
                self.add(next(stream))
        except StopIteration:
            self.has_ended = True
        except Exception as error:
            self._error = error

    async def read_async(self, stream: AsyncIterator[bytes]) -> None:
        try:
            while self.has_room:
                self.add(await anext(stream))
        except StopAsyncIteration:
            self.has_ended = True
        except Exception as error:
            self._error = error

    def as_incomplete[R: messages.FrameworkResponse](
        self, response: R, status: int
    ) -> HandlerResponse[R]:
        return HandlerResponse(response, status, is_incomplete=True, has_work_left=self.goes_on)

    def followed_by(self, rest: Iterator[bytes]) -> Iterator[bytes]:
        """The stream as it would have been."""
        yield from self.parts
        if self._error is not None:
            raise self._error
        yield from rest

    async def followed_by_async(self, rest: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        for part in self.followed_by(iter(())):
            yield part
        async for part in rest:
            yield part
