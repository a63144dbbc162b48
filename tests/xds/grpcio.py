"""Unmodified grpcio follows services through a client agent of a secure cluster."""

import asyncio, concurrent.futures, itertools, signal, subprocess
from cluster import *

os.environ["GRPC_VERBOSITY"] = "none"
os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"
import grpc

instances, last_call = {}, {}
PROGRAM = "import grpc, sys; print(grpc.insecure_channel(sys.argv[1]).unary_unary('/test/Port')(b'', timeout=10).decode())"


def listen(port):
    """Starts a gRPC server that answers with its port."""
    def answer(*_):
        last_call[port] = time.time()
        return str(port).encode()
    handler = grpc.method_handlers_generic_handler("test", {"Port": grpc.unary_unary_rpc_method_handler(answer)})
    instances[port] = grpc.server(concurrent.futures.ThreadPoolExecutor(4), [handler])
    instances[port].add_insecure_port(f"127.0.0.1:{port}")
    instances[port].start()


def serve_instance(service, port, **fields):
    listen(port)
    register(service, port, **fields)


def dial(name, method="Port", timeout=10):
    """Returns a function that makes a call, and returns the port that has answered or the code of the error."""
    method = grpc.insecure_channel(f"xds:///{name}").unary_unary(f"/test/{method}")

    def call():
        try:
            return int(method(b"", timeout=timeout))
        except grpc.RpcError as error:
            return error.code().name
    return call


def new_program(name, config):
    code, output = attempt(sys.executable, "-c", PROGRAM, f"xds:///{name}", env={"GRPC_XDS_BOOTSTRAP_CONFIG": config})
    return int(output) if code == 0 else output


class Load:
    """Four threads call as fast as they can. No call may fail."""

    def __init__(self, call):
        self.results, self.is_over = [], False
        work = lambda: self.results.extend(call() for _ in itertools.takewhile(lambda _: not self.is_over, itertools.count()))
        self.threads = [threading.Thread(target=work, daemon=True) for _ in range(4)]

    def __enter__(self):
        [it.start() for it in self.threads]

    def __exit__(self, *_):
        self.is_over = True
        [it.join() for it in self.threads]
        failed = [it for it in self.results if isinstance(it, str)]
        print(len(self.results), "calls,", len(failed), "failed")
        assert 100 < len(self.results) and not failed, failed[:10]


def follows_a_rolling_deployment():
    def deploy(port):
        listen(port)
        api("agent/service/register", {"Name": "web", "ID": str(port), "Port": port}, host="127.0.0.1")

    for port in (9000, 9001, 9002):
        deploy(port)
    reaches(web, 9000, 9001, 9002)
    with Load(web):
        for old in range(9000, 9009):
            deploy(old + 3)
            eventually("the new instance gets calls", lambda: old + 3 in last_call)
            api(f"agent/service/deregister/{old}", host="127.0.0.1")
            eventually("the old one gets none", lambda: last_call[old] < max(last_call.values()) - 0.5)
            instances[old].stop(0)
    reaches(web, 9009, 9010, 9011)


def obeys_weights_health_and_tags():
    serve_instance("api", 9100, Weights={"Passing": 7, "Warning": 0}, Tags=["big"])
    serve_instance("api", 9101, Weights={"Passing": 2, "Warning": 1})
    serve_instance("api", 9102, Weights={"Passing": 9, "Warning": 1}, status="warning")
    serve_instance("api", 9103, status="critical")
    # Each of these would make gRPC reject the whole update.
    register("api", 9104, Address="api.example.com")
    register("api", 0)
    api("catalog/register", {"Node": "twin", "Address": "127.0.0.1", "Service": {"Service": "api", "Port": 9101}})
    call = dial("api")
    has_shares(call, {9100: 70, 9101: 20, 9102: 10})
    for text in [status(), read("c1.log")]:
        assert 'needs an IP address, and it has "api.example.com"' in text and "no valid port" in text, text
    reaches(dial("BIG.api.service.consul:443"), 9100)
    register("api", 9100, status="warning", Weights={"Passing": 7, "Warning": 0})
    reaches(call, 9101, 9102)
    assert dial("unknown")() == dial("q.query.consul")() == "UNAVAILABLE"


def splits_for_a_canary():
    for port, version in [(9200, "1"), (9201, "1"), (9202, "2")]:
        serve_instance("shop", port, Meta={"version": version})
    reaches(shop, 9200, 9201, 9202)
    with Load(shop):
        assert 'service-resolver/shop does not define it' in canary("shop", 0)
        printed = write_entry(f'kind = "service-resolver"  name = "shop"  connect_timeout = "1s"  {SUBSETS}')
        assert "ConnectTimeout is not applied" in printed and "define" not in printed, printed
        reaches(shop, 9200, 9201)
        assert "Warning" not in write_entry(f'kind = "service-resolver"  name = "shop"  {SUBSETS}') + canary("shop", 100)
        reaches(shop, 9202)
        canary("shop", 10)
    assert "ConnectTimeout is not applied" in read("c1.log")
    has_shares(shop, {9200: 45, 9201: 45, 9202: 10})
    register("shop", 9202, status="critical", Meta={"version": "2"})
    reaches(shop, 9200, 9201)


class ZonedProgram:
    """A program in a zone that calls `big` over one channel, as often as each line of its input says."""

    CODE = """import grpc, sys
call = grpc.insecure_channel('xds:///big').unary_unary('/test/Port')
for line in sys.stdin: print(*(call(b'', timeout=30).decode() for _ in range(int(line))), flush=True)"""

    def __init__(self, zone: str) -> None:
        env = {**os.environ, "GRPC_XDS_BOOTSTRAP_CONFIG": bootstrap(token, f"-zone={zone}")}
        self.process = subprocess.Popen([sys.executable, "-c", self.CODE], env=env, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def ports(self, count: int) -> list[int]:
        print(count, file=self.process.stdin, flush=True)
        ports = [int(it) for it in self.process.stdout.readline().split()]
        assert len(ports) == count, "a call has failed"
        return ports


def keeps_calls_in_their_zone():
    zones = {"a": range(10000, 10100), "b": range(10100, 10200), "c": range(10200, 10300)}
    for zone, ports in zones.items():
        for port in ports:
            serve_instance("big", port, Locality={"Zone": zone})
    assert "Warning" not in write_entry('kind = "service-resolver"  name = "big"  prioritize_by_locality { mode = "failover" }')
    programs = {zone: ZonedProgram(zone) for zone in zones}
    for zone, program in programs.items():
        eventually(f"calls stay in {zone}", lambda: set(program.ports(500)) == set(zones[zone]))
    for lost, port in enumerate(zones["a"], 1):
        register("big", port, status="critical", Locality={"Zone": "a"})
        programs["a"].ports(5)
        if lost in (40, 70, 90, 100):
            alive = set(range(port + 1, 10300))
            eventually("all instances get calls", lambda: set(programs["a"].ports(3000)) | set(range(10100, 10300)) == alive)
            loads = collections.Counter(port for it in programs.values() for port in it.ports(2000))
            ratio = max(loads.values()) / (6000 / len(alive))
            print(f"without {lost} instances, the busiest has {ratio:.2f} times the mean load")
            assert ratio <= 2, loads
    [it.process.kill() for it in programs.values()]
    [instances.pop(port).stop(0) for port in range(10000, 10300)]


def fails_open():
    serve_instance("open", 9500, status="critical")
    call = dial("open")
    reaches(call, "UNAVAILABLE")
    write_entry('kind = "service-defaults"  name = "open"  fail_open = true')
    reaches(call, 9500)
    serve_instance("open", 9501)
    reaches(call, 9501)


def has_thousands_of_open_calls():
    async def call_all(count):
        all_open = asyncio.Barrier(count)
        arrived = asyncio.Semaphore(100)  # The server refuses calls when too many wait for a handler.

        async def answer(*_):
            arrived.release()
            await all_open.wait()
            return b"ok"

        async def call():
            await arrived.acquire()
            return await method(b"", timeout=120, wait_for_ready=True)

        handler = grpc.method_handlers_generic_handler("test", {"Wait": grpc.unary_unary_rpc_method_handler(answer)})
        server = grpc.aio.server(handlers=[handler])
        register("crowded", server.add_insecure_port("127.0.0.1:9400"))
        await server.start()
        async with grpc.aio.insecure_channel("xds:///crowded") as channel:
            method = channel.unary_unary("/test/Wait")
            answers = await asyncio.gather(*(call() for _ in range(count)))
        await server.stop(0)
        return answers
    assert asyncio.run(call_all(5000)) == [b"ok"] * 5000


def gets_retries_and_timeouts():
    attempts = itertools.count()
    flaky = lambda _, context: b"1" if next(attempts) % 2 else context.abort(grpc.StatusCode.UNAVAILABLE, "")
    # grpcio ends such calls up to two seconds early.
    slow = lambda *_: time.sleep(5) or b"1"
    methods = {"Get": flaky, "GetPaid": flaky, "Slow": slow, "SlowReport": slow}
    handler = grpc.method_handlers_generic_handler("test", {name: grpc.unary_unary_rpc_method_handler(it) for name, it in methods.items()})
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(4), [handler])
    register("flaky", server.add_insecure_port("127.0.0.1:9401"), Tags=["v1"])
    server.start()
    get, pay, slow, report = (dial("flaky", it) for it in methods)
    successes = lambda call: [call() for _ in range(100)].count(1)
    eventually("half of the calls fail", lambda: successes(get) == 50)
    assert "Warning" not in write_entry('kind = "service-resolver"  name = "flaky"  request_timeout = "4s"') + write_entry("""
        kind = "service-router"  name = "flaky"  routes = [
          { match { http { path_exact = "/test/GetPaid" } }  destination { request_timeout = "1m" } },
          { match { http { path_prefix = "/TEST/SlowR"  case_insensitive = true } }  destination { request_timeout = "1m" } },
          { match { http { path_prefix = "/test/Get" } }
            destination { request_timeout = "1m"  num_retries = 2  retry_on = ["unavailable"] } }]""")
    eventually("running channels have the timeouts", lambda: (slow(), report()) == ("DEADLINE_EXCEEDED", 1))
    assert [successes(it) for it in (get, dial("v1.flaky", "Get"), pay)] == [100, 100, 50]
    tribune("config", "delete", "-kind=service-router", "-name=flaky")
    eventually("the retries end", lambda: successes(get) == 50)
    server.stop(0)


def fails_over_to_another_datacenter():
    far = agent("far", "127.0.2.1", "-server", "-bootstrap-expect=1", "-secure", "-cluster-key-file=cluster.key", "-datacenter=dc2",
                "-retry-join-wan=127.0.1.1", f'-hcl=primary_datacenter = "dc1"  acl {{ tokens {{ replication = "{MANAGEMENT}" }} }}')
    serve_instance("db", 9300)
    listen(9301)
    eventually("dc2 accepts the token", lambda: register("db", 9301, datacenter="dc2") or True)
    write_entry('kind = "service-resolver"  name = "db"  failover = { "*" = { datacenters = ["nowhere", "dc2"] } }')
    call = dial("db")
    reaches(call, 9300)
    reaches(dial("db.service.dc2"), 9301)
    with Load(call):
        register("db", 9300, status="critical")
        reaches(call, 9301)
        register("db", 9300)
        reaches(call, 9300)
    # No check notices this failure.
    instances[9300].stop(0)
    reaches(call, 9301)
    assert "db.service.nowhere cannot be read: No path to datacenter" in status()
    far.kill()


def connects_over_tls_and_a_socket():
    client_agent("c2", "127.0.0.2", '-hcl=xds_tls = true  addresses { xds = "127.0.0.1 unix://xds.sock" }', port=18001)
    assert "unix://" in bootstrap(token, host="127.0.0.2")
    assert new_program("shop", bootstrap(token, host="127.0.0.2")) in (9200, 9201)
    secure = bootstrap(token, "-xds-addr=https://localhost:18001", "-ca-file=c2/tls/ca.pem")
    assert new_program("shop", secure) in (9200, 9201)
    assert new_program("shop", bootstrap(token, "-xds-addr=127.0.0.1:18001")) not in (9200, 9201)


def needs_the_permissions_of_http():
    tribune("acl", "policy", "create", "-name=services", '-rules=service_prefix "" { policy = "read" }')
    for refused in ["", "wrong", new_token("-policy-name=services")]:
        assert "UNAVAILABLE" in str(new_program("shop", bootstrap(refused)))
    assert "node:read on their nodes" in read("c1.log")
    assert "Permission denied" in attempt(BINARY, "xds", "status", "-http-addr=127.0.0.1:8500", f"-token={token}")[1]
    tribune("acl", "policy", "create", "-name=agents", '-rules=agent_prefix "" { policy = "read" } service "web" { policy = "read" }')
    followed = lambda secret: {it["Name"] for client in json.loads(request(f"http://127.0.0.1:8500/v1/agent/xds/clients?token={secret}")[0]) for it in client["Names"]}
    visible = followed(new_token("-policy-name=agents"))
    assert "web" in visible and all("web" in it.lower() for it in visible) and visible < followed(os.environ["CONSUL_HTTP_TOKEN"]), visible
    tribune("acl", "token", "update", f"-id={accessor}", "-policy-name=services")
    reaches(web, "UNAVAILABLE")
    tribune("acl", "token", "update", f"-id={accessor}", "-policy-name=reader")
    reaches(web, 9009, 9010, 9011)


def outlasts_its_agent():
    global c1
    with Load(shop):
        c1.kill()
        c1.wait()
        c1 = client_agent("c1", "127.0.0.1")
        register("shop", 9202, Meta={"version": "2"})
        reaches(shop, 9200, 9201, 9202)
    # The agent deregisters the instances of `web` as it leaves.
    with Load(web):
        c1.terminate()
        c1.wait()
        time.sleep(1)
    c1 = client_agent("c1", "127.0.0.1")
    api("agent/service/register", {"Name": "web", "ID": "9012", "Port": 9200}, host="127.0.0.1")
    reaches(web, 9009, 9010, 9011, 9200)
    api("agent/service/deregister/9012", host="127.0.0.1")
    reaches(shop, 9200, 9201, 9202)


def follows_the_default_token():
    waiting = start("waiting", sys.executable, "-c", PROGRAM.replace("timeout=10", "wait_for_ready=True"), "xds:///shop",
                    env={"GRPC_XDS_BOOTSTRAP_CONFIG": bootstrap("")})
    eventually("the status names the cause", lambda: "the client has no token" in status())
    tribune("acl", "set-agent-token", "-http-addr=127.0.0.1:8500", "default", token)
    assert waiting.wait(20) == 0
    tribune("acl", "set-agent-token", "-http-addr=127.0.0.1:8500", "default", "")


def opens_channels_without_servers():
    other = bootstrap(other_token := new_token("-policy-name=reader"))
    canary("shop", 100)
    reaches(shop, 9202)
    reaches(web, 9009, 9010, 9011)
    assert new_program("shop", other) == 9202
    with Load(shop):
        [it.send_signal(signal.SIGSTOP) for it in servers]
        assert new_program("shop", other) == 9202
        [it.kill() for it in servers]
        time.sleep(10)
        assert new_program("shop", bootstrap(other_token)) == 9202
    # The agent's own instances still come and go.
    api("agent/service/deregister/9009", host="127.0.0.1")
    reaches(web, 9010, 9011)
    servers[:] = secure_servers(*(f"-retry-join=127.0.1.{n}" for n in (1, 2, 3)))
    canary("shop", 0)
    reaches(shop, 9200, 9201)


def loses_its_endpoints_with_its_token():
    tribune("acl", "token", "delete", f"-id={accessor}")
    for call in [web, shop]:
        reaches(call, "UNAVAILABLE")
    assert "the servers refuse the token: ACL not found" in status()


c1 = client_agent("c1", "127.0.0.1")
created = json.loads(tribune("acl", "token", "create", "-format=json", "-policy-name=reader"))
token, accessor = created["SecretID"], created["AccessorID"]
os.environ["GRPC_XDS_BOOTSTRAP_CONFIG"] = bootstrap(token)
web, shop = dial("web"), dial("shop")
for test in [follows_a_rolling_deployment, obeys_weights_health_and_tags, splits_for_a_canary, fails_over_to_another_datacenter,
             gets_retries_and_timeouts, keeps_calls_in_their_zone, fails_open, has_thousands_of_open_calls,
             connects_over_tls_and_a_socket, needs_the_permissions_of_http, outlasts_its_agent, follows_the_default_token,
             opens_channels_without_servers, loses_its_endpoints_with_its_token]:
    began = time.time()
    test()
    print(f"{test.__name__}: {time.time() - began:.1f} s")
assert "rejected" not in read("c1.log") and token not in read("c1.log") + status()
