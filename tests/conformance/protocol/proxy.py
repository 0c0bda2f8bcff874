#!/usr/bin/env python3
"""Stands between the service under test and PostgreSQL, and causes accidents when SQL asks for one.

It listens on 127.0.0.1 only, prints its port, and refuses TLS because it has to read along.
"""
import argparse
import asyncio
import base64
import contextlib
import functools

# A connection on which the service sends this word is cut, so the word never reaches the server.
FORBIDDEN = b"ConformanceForbiddenWord"
# A notice with one of these texts decides what happens to the reply to the next COMMIT.
LOSE_REPLY = b"conformance: lose the reply to COMMIT"
REPLY_ROLLBACK = b"conformance: reply ROLLBACK to COMMIT"
# After this one, the connection is cut when its transaction has ended, with or without a COMMIT.
LOSE_END = b"conformance: lose the end of the transaction"
ACCIDENTS = [LOSE_REPLY, REPLY_ROLLBACK, LOSE_END]

# In base64 the word has three spellings, depending on its offset.
SPELLINGS = [FORBIDDEN, FORBIDDEN.hex().encode(), FORBIDDEN.hex().upper().encode()]
SPELLINGS += [base64.b64encode(FORBIDDEN[offset:][:21]) for offset in range(3)]
ENCRYPTION_REQUESTS = [code.to_bytes(4, "big") for code in (80877103, 80877104)]


async def read_payload(reader: asyncio.StreamReader) -> bytes:
    length = int.from_bytes(await reader.readexactly(4), "big")
    return await reader.readexactly(length - 4)


async def write_message(writer: asyncio.StreamWriter, kind: bytes, payload: bytes) -> None:
    writer.write(kind + (len(payload) + 4).to_bytes(4, "big") + payload)
    await writer.drain()


async def pass_statements(service: asyncio.StreamReader, server: asyncio.StreamWriter) -> None:
    while kind := await service.read(1):
        payload = await read_payload(service)
        if any(spelling in payload for spelling in SPELLINGS):
            return
        await write_message(server, kind, payload)


async def pass_replies(server: asyncio.StreamReader, service: asyncio.StreamWriter) -> None:
    notice = b""
    while kind := await server.read(1):
        payload = await read_payload(server)
        if kind == b"N" and any(accident in payload for accident in ACCIDENTS):
            notice = payload
            continue
        if (kind, payload) == (b"C", b"COMMIT\0"):
            if LOSE_REPLY in notice:
                return
            if REPLY_ROLLBACK in notice:
                payload = b"ROLLBACK\0"
        if (kind, payload) == (b"Z", b"I"):  # the transaction has ended
            if LOSE_END in notice:
                return
            notice = b""
        await write_message(service, kind, payload)


async def serve(
    host: str, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    with contextlib.closing(writer), contextlib.suppress(asyncio.IncompleteReadError):
        while (startup := await read_payload(reader)) in ENCRYPTION_REQUESTS:
            writer.write(b"N")
        if host.startswith("/"):
            replies, server = await asyncio.open_unix_connection(f"{host}/.s.PGSQL.{port}")
        else:
            replies, server = await asyncio.open_connection(host, port)
        with contextlib.closing(server):
            await write_message(server, b"", startup)
            directions = [
                asyncio.create_task(pass_statements(reader, server)),
                asyncio.create_task(pass_replies(replies, writer)),
            ]
            await asyncio.wait(directions, return_when=asyncio.FIRST_COMPLETED)
            for direction in directions:
                direction.cancel()
            await asyncio.gather(*directions, return_exceptions=True)


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("host", help="the host of PostgreSQL, or the folder of its socket")
    parser.add_argument("port", type=int, help="its port")
    parser.add_argument("--listen", type=int, default=0, help="the proxy's port (default: any)")
    arguments = parser.parse_args()
    on_connection = functools.partial(serve, arguments.host, arguments.port)
    async with await asyncio.start_server(on_connection, "127.0.0.1", arguments.listen) as proxy:
        print(f"listening on port {proxy.sockets[0].getsockname()[1]}", flush=True)
        await proxy.serve_forever()


if __name__ == "__main__":
    asyncio.run(main())
