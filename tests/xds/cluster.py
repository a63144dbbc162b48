"""The set-up of the tests in this folder: three secure servers, and a client agent that serves xDS."""

import collections, pathlib, sys
sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "clouds"))
from common import *

require_own_network()
servers = secure_servers(*(f"-retry-join=127.0.1.{n}" for n in (1, 2, 3)))
MANAGEMENT = os.environ["CONSUL_HTTP_TOKEN"]
tribune("acl", "policy", "create", "-name=reader", '-rules=service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }')


def client_agent(name, ip, *arguments, port=18000):
    """Starts an agent with an xDS port, or starts it again."""
    token = [] if os.path.exists(name) else [f"-join-token={tribune('join-token', 'create')}"]
    process = agent(name, ip, "-retry-join=127.0.1.1", f"-xds-port={port}", *token, *arguments)
    eventually(f"{name} reaches the servers", lambda: tribune("kv", "get", f"-http-addr={ip}:8500", "a"))
    return process


def api(path, body=None, method="PUT", host="127.0.1.1"):
    body = None if body is None else json.dumps(body).encode()
    answer, _ = request(f"http://{host}:8500/v1/{path}", method, body, {"X-Consul-Token": MANAGEMENT})
    return json.loads(answer or "null")


def register(service, port, status="passing", datacenter="dc1", host="127.0.1.1", **fields):
    """Registers an instance on a node of its own, so that no agent has a say in its health."""
    node = f"{service}-{port}"
    api("catalog/register", {
        "Datacenter": datacenter, "Node": node, "Address": "127.0.0.1", "Service": {"Service": service, "Port": port, **fields},
        "Check": {"Name": "health", "ServiceID": service, "Status": status}}, host=host)


def deregister(service, port):
    api("catalog/deregister", {"Node": f"{service}-{port}"})


def write_entry(text):
    """Returns what the command prints."""
    return run(BINARY, "config", "write", "-", input=text)


def bootstrap(token, *arguments, host="127.0.0.1"):
    return tribune("xds", "bootstrap", f"-http-addr={host}:8500", f"-token={token}", *arguments)


def status(host="127.0.0.1"):
    return attempt(BINARY, "xds", "status", f"-http-addr={host}:8500")[1]


def reaches(call, *ports):
    """Waits until 200 calls in a row go to exactly these ports."""
    seen = []

    def is_met():
        seen[:] = {call() for _ in range(200)}
        assert set(seen) == set(ports), f"they go to {seen}"
        return True
    eventually(f"calls go to {ports}", is_met)


def has_shares(call, percents):
    """Three points are more than four standard deviations of 5,000 calls."""
    reaches(call, *percents)
    counts = collections.Counter(call() for _ in range(5000))
    shares = {port: count / 50 for port, count in counts.items()}
    print("shares", shares)
    assert shares.keys() == percents.keys() and all(abs(shares[it] - percents[it]) <= 3 for it in percents), shares


SUBSETS = """default_subset = "v1"  subsets = {
    v1 = { filter = "Service.Meta.version == 1" }
    v2 = { filter = "Service.Meta.version == 2" } }"""


def canary(service, percent):
    return write_entry(f"""kind = "service-splitter"  name = "{service}"  splits = [
        {{ weight = {100 - percent}, service_subset = "v1" }}, {{ weight = {percent}, service_subset = "v2" }}]""")
