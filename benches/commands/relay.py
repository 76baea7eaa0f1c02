"""Relays TCP connections with a delay, and counts their traffic.

A request is the data that a client sends after a response, or at the start of its connection. A request or a new connection is one
trip deeper than the deepest that had been answered when it began. That overestimates the trips of independent work.
"""

import asyncio
import threading
from contextlib import suppress
from dataclasses import dataclass

CHUNK_BYTES = 1 << 20
FETCH_API_KEY = b"\0\1"


@dataclass
class Traffic:
    trips: int = 0
    broker_connections: int = 0
    broker_requests: int = 0
    fetches: int = 0
    store_requests: int = 0
    bytes: int = 0


@dataclass
class Exchange:
    """The latest request of a connection."""

    traffic: Traffic  # that of the job during which it began
    depth: int = 0
    is_answered: bool = True


class Relay:
    def __init__(self) -> None:
        self.traffic = Traffic()
        self.round_trip_seconds = {"broker": 0.02, "store": 0.02}
        self.loop = asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def listen(self, peer: str, port: int, target: int) -> None:
        server = asyncio.start_server(lambda *client: self.serve(peer, target, *client), "127.0.0.1", port, limit=CHUNK_BYTES, backlog=1024)
        asyncio.run_coroutine_threadsafe(server, self.loop).result()

    async def serve(self, peer: str, target: int, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        traffic, exchange = self.traffic, Exchange(self.traffic)
        traffic.broker_connections += peer == "broker"
        depth = traffic.trips + 1
        await asyncio.sleep(self.round_trip_seconds[peer])
        traffic.trips = max(traffic.trips, depth)
        from_server, to_server = await asyncio.open_connection("127.0.0.1", target, limit=CHUNK_BYTES)
        await asyncio.gather(self.copy(peer, from_client, to_server, exchange, True), self.copy(peer, from_server, to_client, exchange, False))

    async def copy(self, peer: str, source: asyncio.StreamReader, sink: asyncio.StreamWriter, exchange: Exchange, is_request: bool) -> None:
        def deliver(data: bytes) -> None:
            if not is_request:
                exchange.is_answered = True
                exchange.traffic.trips = max(exchange.traffic.trips, exchange.depth)
            if not sink.is_closing():
                sink.write(data)

        with suppress(OSError):
            while data := await source.read(CHUNK_BYTES):
                self.traffic.bytes += len(data)
                if is_request and exchange.is_answered:
                    exchange.traffic, exchange.depth, exchange.is_answered = self.traffic, self.traffic.trips + 1, False
                    self.traffic.broker_requests += peer == "broker"
                    self.traffic.fetches += peer == "broker" and data[4:6] == FETCH_API_KEY
                    self.traffic.store_requests += peer == "store"
                self.loop.call_later(self.round_trip_seconds[peer] / 2, deliver, data)
                await sink.drain()
        self.loop.call_later(self.round_trip_seconds[peer] / 2, sink.close)
