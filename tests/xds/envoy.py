"""The Envoy in TRIBUNE_ENVOY_BINARY follows endpoints through a client agent of a secure cluster, over TLS."""

import http.client, signal
import cluster
from cluster import *

TYPES = "type.googleapis.com/envoy.extensions.filters"
c1 = client_agent("c1", "127.0.0.1", "-hcl=xds_tls = true")
created = json.loads(tribune("acl", "token", "create", "-format=json", "-policy-name=reader"))
for port, version, weight in [(9000, "1", 3), (9001, "1", 1), (9002, "2", 1), (9003, "", 1)]:
    serve(lambda it: (200, str(it.server.server_port)), port)
    register("web" if version else "spare", port, Meta={"version": version}, Weights={"Passing": weight, "Warning": 1})
register("web", 9004, Address="web.example.com")

listeners = write("listeners.json", json.dumps({"static_resources": {"listeners": [{
    "address": {"socket_address": {"address": "127.0.0.1", "port_value": 10000}},
    "filter_chains": [{"filters": [{"name": "http", "typed_config": {
        "@type": f"{TYPES}.network.http_connection_manager.v3.HttpConnectionManager", "stat_prefix": "in",
        "route_config": {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": [{"match": {"prefix": "/"}, "route": {"cluster": "web"}}]}]},
        "http_filters": [{"name": "router", "typed_config": {"@type": f"{TYPES}.http.router.v3.Router"}}]}}]}]}]}}))
assert "Name the file of its CA" in attempt(BINARY, "xds", "bootstrap", "-envoy", "-http-addr=127.0.0.1:8500")[1]
static = sorted(bootstrap(created["SecretID"], "-envoy", "-ca-file=c1/tls/ca.pem", "web").splitlines())
assert "Envoy must restart" in static[0], static
run(os.environ["TRIBUNE_ENVOY_BINARY"], "--mode", "validate", "--config-yaml", static[1])
tribune("tls", "ca", "create"), tribune("tls", "cert", "create", "-cli")
config = bootstrap(created["SecretID"], "-envoy", "-ca-file=c1/tls/ca.pem", "-sds-dir=sds", "-xds-addr=https://localhost:18000",
                   "-client-cert=dc1-cli-consul-0.pem", "-client-key=dc1-cli-consul-0-key.pem", "web")
start("envoy", os.environ["TRIBUNE_ENVOY_BINARY"], "--disable-hot-restart", "--concurrency", "1", "-c", listeners, "--config-yaml", config)
connection = http.client.HTTPConnection("127.0.0.1", 10000, timeout=10)


def call():
    """Returns the port that has answered, or the status of the error."""
    try:
        connection.request("GET", "/")
        response = connection.getresponse()
        body = response.read()
    except OSError:
        connection.close()
        raise
    return int(body) if response.status == 200 else response.status


has_shares(call, {9000: 60, 9001: 20, 9002: 20})
assert all(it in status() for it in ["envoy", "web", "accepted", "web.example.com"]), status()
write_entry(f'kind = "service-resolver"  name = "web"  failover = {{ v1 = {{ service = "spare" }} }}  {SUBSETS}')
canary("web", 10)
register("web", 9001, status="critical")
has_shares(call, {9000: 90, 9002: 10})
deregister("web", 9000)
has_shares(call, {9003: 90, 9002: 10})

print("after a rotation, Envoy gives up a silent agent, and trusts its new certificate")
old = read("c1/tls/ca.pem")
tribune("cluster-key", "rotate")
eventually("the agent has only the new CA", lambda: old != read("c1/tls/ca.pem") and read("c1/tls/ca.pem").count("BEGIN") == 1)
cluster.MANAGEMENT = os.environ["CONSUL_HTTP_TOKEN"] = read("s1/management.token").strip()
connections = lambda: {it.split()[2] for it in run("ss", "-Htn", "state", "established", "dport", "18000").splitlines()}
before = connections()
c1.send_signal(signal.SIGSTOP)
eventually("Envoy closes the connection", lambda: before - connections())
c1.kill(), c1.wait()
client_agent("c1", "127.0.0.1", "-hcl=xds_tls = true")
register("web", 9001, Meta={"version": "1"})
reaches(call, 9001, 9002)

tribune("acl", "token", "delete", f"-id={created['AccessorID']}")
reaches(call, 503)
assert "rejected" not in read("c1.log")
