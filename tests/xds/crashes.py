"""Real clients in three zones, while instances crash before their checks notice.

HAProxy with DNS, grpcio and dnsmasq use a client agent of a secure cluster. With the argument
`envoy`, the program in TRIBUNE_ENVOY_BINARY does.
"""

import collections
import concurrent.futures
import http.client
import json
import os
import re
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from typing import Any

from cluster import (
    BINARY,
    SUBSETS,
    agent,
    api,
    bootstrap,
    canary,
    client_agent,
    eventually,
    read,
    run,
    start,
    tribune,
    write,
    write_entry,
)

os.environ |= {"GRPC_VERBOSITY": "none", "GRPC_ENABLE_FORK_SUPPORT": "0"}
import grpc

# Returns the port that has answered, or zero.
Call = Callable[[], int]

ZONES_ON = 'prioritize_by_locality { mode = "failover" }'
HTTP_SERVER = """import http.server, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200); self.send_header("Port", sys.argv[1]); self.end_headers()
    def log_message(*_): pass
http.server.HTTPServer(("0.0.0.0", int(sys.argv[1])), Handler).serve_forever()"""
ENVOY_TYPES = "type.googleapis.com/envoy.extensions.filters"
PREVIOUS = "envoy.extensions.retry.priority.previous_priorities.v3.PreviousPrioritiesConfig"
# The retry policy in the book.
RETRIES = {
    "retry_on": "connect-failure",
    "num_retries": 2,
    "retry_priority": {
        "name": "envoy.retry_priorities.previous_priorities",
        "typed_config": {"@type": f"type.googleapis.com/{PREVIOUS}", "update_frequency": 1},
    },
}


def register(
    service: str,
    port: int,
    zone: str,
    status: str = "passing",
    datacenter: str = "dc1",
    **fields: object,
) -> None:
    """The address of an instance ends with the last two digits of its port."""
    fields = {"Service": service, "Locality": {"Zone": zone}, **fields}
    instance = {
        "Datacenter": datacenter,
        "Node": f"ip-10-0-15-{port}",
        "Address": f"127.0.9.{port % 100 + 1}",
        "Service": fields if "Ports" in fields else {"Port": port, **fields},
        "Check": {"Name": "health", "ServiceID": service, "Status": status},
    }
    api("catalog/register", instance)


def resolver(service: str, settings: str) -> None:
    write_entry(f'kind = "service-resolver"  name = "{service}"  {settings}')


def fail_open(service: str, *arguments: str) -> str:
    entry = f'kind = "service-defaults"  name = "{service}"  fail_open = true'
    return str(run(BINARY, "config", "write", *arguments, "-", input=entry))


def dig(*question: str, port: int = 8600) -> list[str]:
    return list(run("dig", "@127.0.0.1", "-p", str(port), "+short", *question).splitlines())


def percents(call: Call, count: int) -> dict[int, float]:
    counts = collections.Counter(call() for _ in range(count))
    return {port: 100 * it / count for port, it in counts.items()}


def expect(what: str, call: Call, wanted: dict[int, float], tolerance: float = 6) -> None:
    """Waits until the calls have these percentages."""

    def is_met() -> bool:
        found = percents(call, 1000)
        are_near = (abs(found.get(port, 0) - it) <= tolerance for port, it in wanted.items())
        assert found.keys() <= wanted.keys() and all(are_near), found
        print(what, found)
        return True

    eventually(what, is_met)


def serve_grpc(port: int) -> Any:
    method = grpc.unary_unary_rpc_method_handler(lambda *_: str(port).encode())
    handler = grpc.method_handlers_generic_handler("test", {"Port": method})
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(2), [handler])
    server.add_insecure_port(f"0.0.0.0:{port}")
    server.start()
    return server


def dial(name: str) -> Call:
    method = grpc.insecure_channel(f"xds:///{name}").unary_unary("/test/Port")

    def call() -> int:
        try:
            return int(method(b"", timeout=5))
        except grpc.RpcError:
            return 0

    return call


def serve_http(port: int) -> subprocess.Popen[bytes]:
    process: subprocess.Popen[bytes] = start("http", sys.executable, "-c", HTTP_SERVER, str(port))
    eventually(f"{port} listens", get(port))
    return process


def get(port: int) -> Call:
    def call() -> int:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
        connection.request("GET", "/")
        return int(connection.getresponse().getheader("Port", "0"))

    return call


def haproxy(name: str, port: int, record: str) -> Call:
    """Starts HAProxy with the configuration in the book."""
    config = f"""
global
  maxconn 200
  nbthread 1
  log stderr format raw local0 notice
resolvers tribune
  nameserver agent 127.0.0.1:8600
  accepted_payload_size 8192
listen front
  bind 127.0.0.1:{port}
  mode http
  log global
  timeout connect 5s
  timeout client 30s
  timeout server 30s
  option redispatch 1
  server-template s 120 {record} resolvers tribune resolve-opts allow-dup-ip init-addr none
"""
    start(name, "haproxy", "-db", "-f", write(f"{name}.cfg", config))
    return get(port)


def a_crash_gives_the_canary_no_calls(
    service: str, call: Call, crash: Callable[[], object]
) -> None:
    """The stable instances are 1, 2 and 3 in the zones a, b and c. The canary is 4."""
    crash()
    found = percents(call, 1000)
    print(service, "after the crash", found)
    others = sum(it for port, it in found.items() if port % 100 in (2, 3))
    assert others > 96 and found.get(0, 0) < 0.3, found


def register_canary(service: str, ports: Iterable[int]) -> None:
    for port, zone, version in zip(ports, "abcb", "1112", strict=True):
        register(service, port, zone, Meta={"version": version})
    resolver(service, f"{SUBSETS}  {ZONES_ON}")


def grpc_keeps_the_share_of_each_split() -> None:
    servers = {port: serve_grpc(port) for port in range(9001, 9005)}
    register_canary("shop", servers)
    call = dial("shop")
    expect("the own zone", call, {9001: 100})
    canary("shop", 1)
    expect("a canary", call, {9001: 99, 9004: 1}, 0.9)
    a_crash_gives_the_canary_no_calls("gRPC", call, lambda: servers[9001].stop(0).wait())
    servers[9004].stop(0).wait()
    expect("without the canary", call, {9002: 50, 9003: 50})
    # A canary that accepts connections and never answers holds up no call.
    with socket.create_server(("0.0.0.0", 9005)):
        register("shop", 9005, "a", Meta={"version": "2"})
        canary("shop", 50)
        end = time.time() + 3
        while time.time() < end:
            assert call() in (9002, 9003)
    status = tribune("xds", "status", "-http-addr=127.0.0.1:8500")
    assert "shop#split=" in status and "waiting" not in status, status
    tribune("config", "delete", "-kind=service-splitter", "-name=shop")
    assert 0 not in percents(call, 1000)


def grpc_finds_named_ports_and_fails_open_with_a_warning() -> None:
    servers = [serve_grpc(port) for port in (9111, 9112)]
    weights = {"Passing": 10, "Warning": 0}
    for number, status in [(11, "warning"), (12, "critical")]:
        ports = [
            {"Name": "http", "Port": number, "Default": True},
            {"Name": "grpc", "Port": 9100 + number},
        ]
        register("np", 9100 + number, "a", status, Ports=ports, Weights=weights)
    fail_open("np")
    for name in ["grpc.port.np", "np.service.grpc.port.consul"]:
        expect(name, dial(name), {9111: 100})
    assert dig("np.service.grpc.port.consul", "SRV")[0].startswith("1 10 9111 ")
    text = '{{ range service "grpc.port.np" }}{{ .Port }} {{ len .Ports }}{{ end }}'
    text += '{{ range service "consul" }}{{ .Ports }}{{ end }}'
    tribune("template", "-once", f"-template={write('in', text)}:out")
    assert read("out") == "9111 2[][][]", read("out")
    for server in servers:
        server.stop(0)


def haproxy_and_a_resolver_follow_the_zones() -> None:
    servers = {port: serve_http(port) for port in range(9201, 9206)}
    for port, zone in zip(servers, "abbcc", strict=True):
        register("web", port, zone)
    resolver("web", ZONES_ON)
    call = haproxy("zones", 10001, "_web._tcp.service.consul")
    wanted = {9201: 84.0, 9202: 4, 9203: 4, 9204: 4, 9205: 4}
    expect("HAProxy", call, wanted)
    forward = ["--no-resolv", "--server=/consul/127.0.0.1#8600", "--user=root", "--pid-file="]
    start(
        "dnsmasq",
        "dnsmasq",
        "--keep-in-foreground",
        "--conf-file=/dev/null",
        "--port=5353",
        *forward,
    )
    eventually("dnsmasq answers", lambda: dig("web.service.consul", port=5353))
    firsts = dig(*["web.service.consul"] * 400, port=5353)[::5]
    assert 300 < firsts.count("127.0.9.2") < 372, collections.Counter(firsts)
    servers[9201].kill()
    servers[9201].wait()
    found = percents(call, 50)
    assert found.keys() <= {9202, 9203, 9204, 9205}, found


def haproxy_uses_a_query_that_fails_open() -> None:
    serve_http(9301)
    register("open", 9301, "a", "critical")
    fail_open("open")
    api("query", {"Name": "open", "Service": {"Service": "open"}}, "POST")
    expect("a query", haproxy("query", 10002, "_open._tcp.query.consul"), {9301: 100})


def haproxy_takes_none_of_a_hundred_instances_down() -> None:
    for port in range(9400, 9500):
        register("many", port, "a")
    eventually("DNS has all", lambda: len(dig("+tcp", "many.service.consul", "SRV")) == 100)
    haproxy("many", 10003, "_many._tcp.service.consul")
    eventually(
        "HAProxy has all", lambda: len(set(re.findall(r"ip-[-\d]+", read("many.log")))) == 100
    )
    before = len(read("many.log"))
    # HAProxy drops a record that the answers have lacked for a few seconds.
    time.sleep(15)
    assert "DOWN" not in read("many.log")[before:], read("many.log")[before:]


def a_query_that_fails_over_fails_open_there() -> None:
    tokens = f'acl {{ tokens {{ replication = "{os.environ["CONSUL_HTTP_TOKEN"]}" }} }}'
    secure = ["-server", "-bootstrap-expect=1", "-secure", "-cluster-key-file=cluster.key"]
    wan = [
        "-datacenter=dc2",
        "-retry-join-wan=127.0.1.1",
        f'-hcl=primary_datacenter = "dc1"  {tokens}',
    ]
    agent("far", "127.0.2.1", *secure, *wan)
    eventually("dc2 accepts the token", lambda: api("catalog/nodes?dc=dc2", method="GET"))
    register("db", 9501, "a", "critical", "dc2")
    eventually("dc2 fails open", lambda: fail_open("db", "-datacenter=dc2"))
    api(
        "query",
        {"Name": "db", "Service": {"Service": "db", "Failover": {"Datacenters": ["dc2"]}}},
        "POST",
    )
    eventually(
        "the query has the instance",
        lambda: dig("db.query.consul", "SRV")[:1] == ["1 1 9501 ip-10-0-15-9501.node.dc2.consul."],
    )


def envoy_leaves_its_zone_and_keeps_the_share_of_each_split(binary: str) -> None:
    servers = {port: serve_http(port) for port in range(9601, 9605)}
    register_canary("site", servers)
    action = {"cluster": "site", "retry_policy": RETRIES}
    host = {
        "name": "all",
        "domains": ["*"],
        "routes": [{"match": {"prefix": "/"}, "route": action}],
    }
    manager = {
        "@type": f"{ENVOY_TYPES}.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": "in",
        "route_config": {"virtual_hosts": [host]},
        "http_filters": [
            {"name": "router", "typed_config": {"@type": f"{ENVOY_TYPES}.http.router.v3.Router"}}
        ],
    }
    listener = {
        "address": {"socket_address": {"address": "127.0.0.1", "port_value": 10004}},
        "filter_chains": [{"filters": [{"name": "http", "typed_config": manager}]}],
    }
    listeners = write("listeners.json", json.dumps({"static_resources": {"listeners": [listener]}}))
    clusters = bootstrap(TOKEN, "-envoy", "site")
    start(
        "envoy",
        binary,
        "--disable-hot-restart",
        "--concurrency",
        "1",
        "-c",
        listeners,
        "--config-yaml",
        clusters,
    )
    call = get(10004)
    expect("Envoy in its zone", call, {9601: 100})
    servers[9601].kill()
    servers[9601].wait()
    found = percents(call, 1000)
    assert found.keys() == {9602, 9603}, found
    # Nothing listens at these ports. Their ejections end while the calls go on.
    for port in range(9610, 9620):
        register("site", port, "a", Meta={"version": "1"})
    end = time.time() + 35
    while time.time() < end:
        assert call() in (9602, 9603)
    for port in range(9610, 9620):
        api("catalog/deregister", {"Node": f"ip-10-0-15-{port}"})
    servers[9601] = serve_http(9601)
    canary("site", 1)
    expect("Envoy with a canary", call, {9601: 33, 9602: 33, 9603: 33, 9604: 1})
    a_crash_gives_the_canary_no_calls("Envoy", call, servers[9601].kill)


TOKEN: str = json.loads(tribune("acl", "token", "create", "-format=json", "-policy-name=reader"))[
    "SecretID"
]
client_agent(
    "c1", "127.0.0.1", f'-hcl=locality {{ zone = "a" }}  acl {{ tokens {{ dns = "{TOKEN}" }} }}'
)
os.environ["GRPC_XDS_BOOTSTRAP_CONFIG"] = bootstrap(TOKEN)
if sys.argv[1:] == ["envoy"]:
    envoy_leaves_its_zone_and_keeps_the_share_of_each_split(os.environ["TRIBUNE_ENVOY_BINARY"])
else:
    grpc_keeps_the_share_of_each_split()
    grpc_finds_named_ports_and_fails_open_with_a_warning()
    haproxy_and_a_resolver_follow_the_zones()
    haproxy_uses_a_query_that_fails_open()
    haproxy_takes_none_of_a_hundred_instances_down()
    a_query_that_fails_over_fails_open_there()
assert "rejected" not in read("c1.log")
