"""`tribune sync kubernetes` between a stand-in for the API server, and a client agent of three secure servers."""

import signal
from common import *

require_own_network()
history, oldest, is_down, cluster_id, changed = [], 0, False, "first", threading.Condition()
accepted, throttled = "one", None
# The credential of each attempt. An attempt begins with a request for kube-system.
attempts = []


def put(kind, name, annotations={}, **fields):
    metadata = {"namespace": "shop", "name": name, "labels": {"kubernetes.io/service-name": name},
                "annotations": {f"consul.hashicorp.com/service-{key}": it for key, it in annotations.items()}}
    with changed:
        history.append((kind, {"metadata": metadata | {"resourceVersion": str(len(history) + 1)}, **fields}))
        changed.notify_all()


def service(name, /, **annotations):
    put("services", name, annotations, spec={"ports": [{"port": 80}]})


def pods(name, ready, starting=(), stopping=()):
    put("endpointslices", name, ports=[{"name": "", "port": 8080}], endpoints=[
        {"addresses": [f"10.0.0.{n}"], "conditions": {"serving": n not in starting, "terminating": n in stopping}}
        for n in [*ready, *starting, *stopping]])


def events(kind, sent):
    if sent < oldest:
        yield json.dumps({"type": "ERROR", "object": {"code": 410, "message": "too old resource version"}}) + "\n"
        return
    while not is_down:
        with changed:
            new = history[sent:] or changed.wait(0.1) and []
        sent += len(new or [])
        yield "".join(json.dumps({"type": "MODIFIED", "object": it}) + "\n" for of, it in new or [] if of == kind)
    raise OSError


def api(it):
    kind = it.route.split("/")[-1]
    if throttled is not None:
        throttled.append(time.monotonic())
        return 429, "", ("Retry-After", "4")
    if is_down:
        return 503, "the API server is down"
    if not it.headers["Authorization"].startswith(f"Bearer {accepted}."):
        return 401, "Unauthorized"
    if kind == "kube-system":
        attempts.append(it.headers["Authorization"])
        return 200, json.dumps({"metadata": {"uid": cluster_id}})
    if "watch" in it.query:
        return 200, events(kind, int(it.query["resourceVersion"]))
    with changed:
        items = {it["metadata"]["name"]: it for of, it in history if of == kind}
        return 200, json.dumps({"metadata": {"resourceVersion": str(len(history))}, "items": list(items.values())})


servers = secure_servers('-hcl=mass_failure { action = "keep" }', *(f"-retry-join=127.0.1.{n}" for n in (1, 2, 3)))
agent("c1", "127.0.0.1", "-retry-join=127.0.1.1", f"-join-token={tribune('join-token', 'create')}",
      f'-hcl=acl {{ tokens {{ dns = "{new_token("-templated-policy=builtin/dns")}" }} }}')
RULES = """-rules=
    service_prefix "" { policy = "write" }
    service "secret" { policy = "read" }
    node "kubernetes-prod" { policy = "write" }
    session "kubernetes-prod" { policy = "write" }
    key "tribune/sync/kubernetes-prod" { policy = "write" }"""
tribune("acl", "policy", "create", "-name=sync", RULES)
os.environ["CONSUL_HTTP_ADDR"] = "127.0.0.1:8500"
token = new_token("-policy-name=sync", "-http-addr=127.0.1.1:8500")
os.chmod(write("plugin", """#!/bin/sh
echo "$1 $PROFILE $KUBERNETES_EXEC_INFO" >> runs
printf '{"kind": "ExecCredential", "status": {"token": "%s.'$$'", "expirationTimestamp": "%s"}}' $(cat credential)"""), 0o755)
write("credential", "one 2999-01-01T00:00:00Z")
plugin = {"apiVersion": "client.authentication.k8s.io/v1beta1", "command": "./plugin", "args": ["get-token"],
          "env": [{"name": "PROFILE", "value": "prod"}], "provideClusterInfo": True}
command = BINARY, "sync", "kubernetes", "-cluster=prod", f"-kubeconfig={kubeconfig(serve(api), exec=plugin)}", f"-token-file={write('sync.token', token)}"


def found(name):
    return {int(it.split(".")[-1]) for it in resolve(("127.0.0.1", 8600), f"{name}.service.consul")}


def follows(ready, starting=(), stopping=()):
    pods("web", ready, starting, stopping)
    eventually(f"DNS has {ready}", lambda: found("web-shop") == ready)


def get(path):
    body, headers = request(f"http://127.0.0.1:8500/v1/{path}", headers={"X-Consul-Token": os.environ["CONSUL_HTTP_TOKEN"]})
    return json.loads(body), headers["X-Consul-Index"]


def status(code, text):
    eventually(text, lambda: (result := attempt(BINARY, "sync", "status"))[0] == code and text in result[1])


def probe():
    return run("curl", "-sw%{http_code}", "http://127.0.0.1:8080/health")


print("instances follow their pods")
service("web", tags="a,b", weight="3")
first = start("first", *command, "-listen=127.0.0.1:8080")
follows({1, 2}, [3])
follows({1, 3}, [2])
steady = lambda: get("catalog/service/web-shop?filter=ServiceAddress==%2210.0.0.1%22")[0][0]
row = steady()
assert (row["ServiceTags"], row["ServiceWeights"]["Passing"], row["ServicePort"]) == (["k8s", "a", "b"], 3, 8080), row
status(0, "kubernetes-prod  3          2        following")

print("the credential plugin has run once")
argument, profile, info = read("runs").split()
assert (argument, profile, probe()) == ("get-token", "prod", "200") and json.loads(info)["spec"]["cluster"]["server"]

print("a scale-down is no mass failure")
follows({1, *range(20, 29)})
follows({1, 20, 21}, stopping=range(22, 29))
status(0, "kubernetes-prod  10         3        following")
follows({1, 22})
assert not any("mass failure" in read(f"s{n}.log").lower() for n in (1, 2, 3))

print("a bad annotation and a refused name affect only their Services")
for name, annotations in ("db", {"port": "sql"}), ("vault", {"name": "secret"}):
    pods(name, {9})
    service(name, **annotations)
status(0, 'shop/db: consul.hashicorp.com/service-port: "sql" is no number')
status(0, "shop/vault: the servers refuse its instances: Permission denied")
follows({1, 4})
service("db"), service("vault", name="safe")
eventually("both are added", lambda: found("db-shop") == found("safe") == {9})
service("vault", name="renamed")
eventually("the name changes", lambda: found("renamed") == {9} and not found("safe"))

print("it does not say that it follows while it cannot correct an instance")
for access, text in ("read", "refuse to change some outdated"), ("deny", "may not read some instances"):
    tribune("acl", "policy", "update", "-name=sync", f'{RULES} service "db-shop" {{ policy = "{access}" }}')
    pods("db", {})
    status(2, text)
    tribune("acl", "policy", "update", "-name=sync", RULES)
    pods("db", {9})
    status(0, "following")

print("an outage of Kubernetes removes nothing")
is_down = True
status(2, "waiting: Kubernetes")
pods("web", {1, 5})
oldest = len(history)
assert found("web-shop") == {1, 4} and probe() == "503"
is_down = False
eventually("the sync lists again", lambda: found("web-shop") == {1, 5})

print("it obeys Retry-After, copies no other cluster, renews its credential, and follows a restore of Kubernetes")
status(0, "following")
throttled, is_down = [], True
eventually("it has tried twice", lambda: 4 <= len(throttled))
assert 4 <= throttled[3] - throttled[0], throttled
del history[-1]
pods("web", {1, 30})
accepted = "two"
write("credential", "two 2000-01-01T00:00:00Z")
cluster_id, is_down, throttled = "other", False, None
status(2, "belongs to another cluster")
assert found("web-shop") == {1, 5}
cluster_id = "first"
eventually("it has the change whose version it had passed", lambda: found("web-shop") == {1, 30})
expired = [it for it in attempts if it.startswith("Bearer two.")]
assert 2 <= len(expired) == len(set(expired)), f"an expired credential was used again: {expired}"

print("a new sync takes over, and a frozen one can no longer write")
first.send_signal(signal.SIGSTOP)
pods("web", {1, 6})
second = start("second", *command)
follows({1, 7})
first.send_signal(signal.SIGCONT)
eventually("the first one notices", lambda: "stands by" in read("first.log"))
assert found("web-shop") == {1, 7}
second.kill()
follows({1, 8})
assert steady()["ModifyIndex"] == row["ModifyIndex"]

print("a restore is undone at once")
tribune("snapshot", "save", "old.snap")
follows({1, 10})
time.sleep(3)  # The last change of the status also makes the sync read the catalog.
tribune("snapshot", "restore", "old.snap")
ready = lambda: {it["Service"]["Address"] for it in get("health/service/web-shop?consistent")[0]}
eventually("the sync reads the catalog again", lambda: ready() == {"10.0.0.1", "10.0.0.10"}, 30)
row = steady()

print("its token is replaced")
write("sync.token", new_token("-policy-name=sync"))
tribune("acl", "token", "delete", f"-id={get(f'acl/token/self?token={token}')[0]['AccessorID']}")
follows({1, 11})
status(0, "following")

print("under a rate limit, it keeps its lock, and says that it is behind")
agent("c2", "127.0.0.2", "-retry-join=127.0.1.1", f"-join-token={tribune('join-token', 'create')}",
      '-hcl=limits { per_token { mode = "enforcing"  write_rate = 1 } }')
eventually("c2 answers", lambda: tribune("kv", "get", "-http-addr=127.0.0.2:8500", "a"))
first.send_signal(signal.SIGSTOP)
limited = start("limited", *command, "-http-addr=127.0.0.2:8500")
eventually("it takes over", lambda: "sync is up to date" in read("limited.log"))
for n in range(3):
    pods(f"big{n}", range(250))
    service(f"big{n}")
status(2, "more slowly")
status(0, "following")
assert len(get("catalog/service/big2-shop")[0]) == 250 and "starts again" not in read("limited.log").split("is up to date", 1)[1]
limited.terminate()
first.send_signal(signal.SIGCONT)

print("the loss of the leader")
leader = next(it.split()[0] for it in tribune("operator", "raft", "list-peers").splitlines() if " leader " in it)
servers[int(leader[1]) - 1].kill()
follows({1, 9})
assert steady()["ModifyIndex"] == row["ModifyIndex"]

print("another cluster cannot take the node")
cluster_id = "second"
code, output = attempt(*command)
assert code == 1 and "another Kubernetes cluster" in output, output
assert "Stop it first" in attempt(BINARY, "sync", "remove", "-cluster=prod")[1]
first.terminate()
assert first.wait(10) == 0
status(2, "not running")
eventually("the diagnosis reports it", lambda: "sync_gone" in attempt(BINARY, "operator", "diagnose")[1])
assert found("web-shop") == {1, 9}
tribune("sync", "remove", "-cluster=prod")
eventually("the instances are gone", lambda: not found("web-shop"))
