"""Measures xDS at a client agent of three secure servers. docs/benchmarks.md has the command.

The streams are made with grpcio, each on a connection of its own. They ask only for endpoints, as Envoy does."""

import asyncio, http.client
from cluster import *
import grpc

METHOD = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources"
ENDPOINTS = b"type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment"
SERVICES = [f"service-{n}" for n in range(100)]
token = new_token("-policy-name=reader")
connection = http.client.HTTPConnection("127.0.1.1", 8500)


def set_health(service, port, status):
    body = {"Node": f"{service}-{port}", "Address": "127.0.0.1", "Check": {"Name": "health", "ServiceID": service, "Status": status}}
    connection.request("PUT", "/v1/catalog/register", json.dumps(body), {"X-Consul-Token": MANAGEMENT})
    assert connection.getresponse().read().strip() == b"true"


class Stream:
    def __init__(self, names):
        self.channel = grpc.aio.insecure_channel("127.0.0.1:18000", [("grpc.use_local_subchannel_pool", 1)])
        self.updated, self.missing = asyncio.Event(), set(names)
        self.task = asyncio.create_task(self.follow(names))

    async def follow(self, names):
        field = lambda number, value: bytes([number << 3 | 2, len(value)]) + value
        request = b"".join(field(3, it.encode()) for it in names) + field(4, ENDPOINTS)
        call = self.channel.stream_stream(METHOD)(metadata=[("x-consul-token", token)])
        await call.write(request)
        while update := await call.read():
            self.arrived = time.perf_counter()
            self.missing = {it for it in self.missing if field(1, it.encode()) not in update}
            # The nonce is the last field, and has the number that it has in a request.
            await call.write(request + update.rsplit(ENDPOINTS, 1)[1])
            self.updated.set()


async def open_streams(lists):
    streams = []
    for names in lists:
        streams.append(Stream(names))
        while streams[-1].missing:
            await asyncio.sleep(0.001)
    return streams


def processor_seconds(process):
    return sum(int(read(f"/proc/{process.pid}/task/{it}/schedstat").split()[0]) for it in os.listdir(f"/proc/{process.pid}/task")) / 1e9


async def change(streams, following):
    """Changes the health of an instance 1,000 times, and waits for all streams that follow its service."""
    before, delays = sum(map(processor_seconds, servers)), []
    for n in range(1000):
        waiting = following(streams, n % 100)
        [it.updated.clear() for it in waiting]
        began = time.perf_counter()
        set_health(SERVICES[n % 100], 9000, "passing" if n // 100 % 2 else "critical")
        for it in waiting:
            await asyncio.wait_for(it.updated.wait(), 10)
        delays.append(1000 * (max(it.arrived for it in waiting) - began))
        await asyncio.sleep(max(0, began + 0.02 - time.perf_counter()))
    delays.sort()
    print(f"  from the start of the write to the last update: p50 {delays[500]:.1f} ms, p99 {delays[990]:.1f} ms")
    print(f"  processor time of the three servers: {sum(map(processor_seconds, servers)) - before:.2f} ms for each change")


async def main():
    for name in SERVICES:
        for port in range(9000, 9010):
            register(name, port)
    for title, lists, following in [
        ("1 stream with all 100 services", [SERVICES], lambda streams, _: streams),
        ("1,000 streams with one service each", [[it] for it in SERVICES] * 10, lambda streams, n: streams[n::100]),
        ("1,000 streams with all 100 services", [SERVICES] * 1000, None),
    ]:
        process = client_agent("c1", "127.0.0.1")
        idle = resident_peak_mib(process.pid)
        print(title)
        streams = await open_streams(lists)
        if following:
            await change(streams, following)
        print(f"  peak memory of the agent: {resident_peak_mib(process.pid):.0f} MiB, and {idle:.0f} MiB before")
        for it in streams:
            await it.channel.close()
        process.kill()
        process.wait()


asyncio.run(main())
