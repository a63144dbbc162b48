"""The Helm chart and the sync on a real node. `run` starts this, with the names of the parts or for all of them."""

import contextlib, signal, ssl
from common import *

HERE, IMAGE, NODE = os.path.dirname(os.path.abspath(BINARY)), os.environ["IMAGE"], "10.244.0.1"
DNS, HTTP = (NODE, 8600), "http://127.0.0.1:8500/v1"
API = ssl.create_default_context(cafile=os.path.expanduser("~/api.crt"))
ADMIN = {"Authorization": f"Bearer {read(os.path.expanduser('~/tokens')).split(',')[0]}"}


def kubectl(*arguments, **options):
    return run("kubectl", *arguments, **options)


def apply(*objects):
    kubectl("create", "-f", "-", input=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))


def api(path, method="GET", body=None):
    headers = ADMIN | {"Content-Type": "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"}
    return json.loads(request(f"https://{NODE}:6443{path}", method, body and json.dumps(body).encode(), headers, API)[0])


def admin(*arguments):
    return kubectl("-n", "t", "exec", "tribune-0", "--", "tribune", *arguments)


def helm(*settings, chart="helm"):
    output = run("helm", "upgrade", "--install", "tribune", f"{HERE}/{chart}", "-n", "t", "--reuse-values", "--wait",
                 "--timeout=6m", *(f"--set={it}" for it in settings))
    assert "PodSecurity" not in output, output
    kubectl("-n", "t", "rollout", "status", "statefulset/tribune", "--timeout=5m")
    return output


def refuses(setting, text, job="tribune-prepare"):
    code, _ = attempt("helm", "upgrade", "tribune", f"{HERE}/helm", "-n", "t", "--reuse-values", f"--set={setting}")
    assert code != 0 and text in attempt("kubectl", "-n", "t", "logs", f"job/{job}", "--all-containers", "--ignore-errors")[1]


def secret(name, key):
    return kubectl("-n", "t", "get", f"secret/{name}", f'-o=go-template={{{{index .data "{key}" | base64decode}}}}')


def load_credentials():
    global token, trust
    context = ssl.create_default_context(cafile=write("ca.pem", kubectl("-n", "t", "get", "configmap/tribune-ca", r"-o=jsonpath={.data.ca\.pem}") + "\n"))
    context.check_hostname = False  # This process has no resolver. `usage` checks the name.
    token, trust = secret("tribune-tokens", "management.token"), context


def get(path):
    body, headers = request(f"{HTTP}/{path}", headers={"X-Consul-Token": token})
    return json.loads(body), headers["X-Consul-Index"]


def finish(name, *containers, **spec):
    """Runs containers one after the other, and returns the output of the last one."""
    containers = [{"name": f"c{n}", **it} for n, it in enumerate(containers)]
    apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
        "restartPolicy": "Never", "initContainers": containers[:-1], "containers": containers[-1:], **spec}})
    phase = lambda: api(f"/api/v1/namespaces/default/pods/{name}")["status"]["phase"]
    eventually(f"{name} ends", lambda: phase() in ("Succeeded", "Failed"))
    assert phase() == "Succeeded", attempt("kubectl", "logs", name, "--all-containers")
    return kubectl("logs", name, "-c", containers[-1]["name"])


def service(name, **spec):
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": {"ports": [{"port": 80}], **spec}}


def template(app, **spec):
    container = {"name": "c", "image": "localhost/box:1"}
    return {"metadata": {"labels": {"app": app}}, "spec": {"terminationGracePeriodSeconds": 2, "containers": [container], **spec}}


def process(pattern):
    return int(run("pgrep", "-of", pattern))


@contextlib.contextmanager
def meanwhile(*actions):
    """Repeats each action in a thread of its own. None may fail."""
    counts, errors, end = [0] * len(actions), [], threading.Event()

    def repeat(n):
        while not end.wait(0.01):
            try:
                actions[n]()
                counts[n] += 1
            except Exception as error:
                errors.append(f"{time.strftime('%X')} {actions[n].__name__}: {error!r} {getattr(error, 'read', bytes)()}")

    threads = [threading.Thread(target=repeat, args=[n], daemon=True) for n in range(len(actions))]
    [it.start() for it in threads]
    yield
    end.set()
    [it.join() for it in threads]
    print("  ", ", ".join(f"{it.__name__}: {count}" for it, count in zip(actions, counts)))
    assert not errors and all(counts), errors[:10]


def writes_at_service():
    request(f"https://{https}:8501/v1/kv/a", "PUT", b"1", {"X-Consul-Token": token}, trust)


def writes_at_agent():
    request(f"{HTTP}/kv/b", "PUT", b"1", {"X-Consul-Token": token})


def lookups_at_service():
    assert resolve((dns_service, 53), "web-default.service.consul")


def ready_pods():
    pods = api("/api/v1/namespaces/default/pods?labelSelector=app%3Dweb")["items"]
    is_ready = lambda it: {"Ready": "True"}.items() <= {c["type"]: c["status"] for c in it["status"].get("conditions", [])}.items()
    return {it["status"]["podIP"]: it["metadata"]["uid"] for it in pods if is_ready(it) and "deletionTimestamp" not in it["metadata"]}


rows, index = {}, 0


def departures_of_pods():
    """Notes each pod that stops passing or whose row is written anew."""
    global rows, index
    new, index = get(f"health/service/web-default?passing&index={index}&wait=1s")
    new = {it["Service"]["Meta"]["external-k8s-ref-name"]: it["Service"]["CreateIndex"] for it in new}
    for name in [it for it in rows if rows[it] != new.get(it)]:
        code, output = attempt("kubectl", "get", "pod", name, "-o=jsonpath={.metadata.deletionTimestamp}")
        assert "NotFound" in output or code == 0 and output, f"the ready pod {name} has left: {output}"
    rows = new


def catches_up():
    addresses = lambda: {it["ServiceAddress"] for it in get("catalog/service/web-default")[0]}
    eventually("the catalog has the ready pods and no others",
               lambda: len(ready := set(ready_pods())) == 4 and addresses() == ready == resolve(DNS, "web-default.service.consul"))


def roll():
    kubectl("rollout", "restart", "deployment/web")
    kubectl("rollout", "status", "deployment/web", "--timeout=3m")
    catches_up()


def from_earlier_release():
    objects = lambda: set(kubectl("-n", "t", "get", "service,statefulset,deployment,pvc,configmap", "-o=custom-columns=:metadata.name,:metadata.uid").split())
    before = objects()
    with meanwhile(writes_at_service, writes_at_agent, lookups_at_service, departures_of_pods):
        helm(f"image={IMAGE}")
        roll()
    assert objects() == before and admin("kv", "get", "kept") == "yes"


def usage():
    admin("kv", "put", "shop/colour", "blue")
    admin("acl", "policy", "create", "-name=shop", '-rules=key_prefix "shop/" { policy = "read" }')
    admin("acl", "binding-rule", "create", "-method=kubernetes", "-bind-type=policy", "-bind-name=shop",
          "-selector=serviceaccount.namespace==default")
    kubectl("create", "configmap", "tribune-ca", "--from-file=ca.pem")
    env = [{"name": "CONSUL_HTTP_ADDR", "value": "https://tribune.t.svc:8501"}, {"name": "CONSUL_CACERT", "value": "/ca/ca.pem"}]
    client = {"image": IMAGE, "env": env, "volumeMounts": [{"name": "ca", "mountPath": "/ca"}, {"name": "t", "mountPath": "/t"}]}
    login = ["login", "-method=kubernetes", "-bearer-token-file=/var/run/secrets/kubernetes.io/serviceaccount/token", "-token-sink-file=/t/t"]
    volumes = [{"name": "ca", "configMap": {"name": "tribune-ca"}}, {"name": "t", "emptyDir": {}}]
    assert finish("reader", client | {"args": login}, client | {"args": ["kv", "get", "-token-file=/t/t", "shop/colour"]}, volumes=volumes) == "blue"

    block = run("sh", "-c", next(it for it in notes.splitlines() if "consul:53" in it))
    corefile = os.path.expanduser("~/Corefile")
    write(corefile, read(corefile) + block.replace("{", f"{{\n bind {NODE}", 1) + "\n")
    run(BINARY, "services", "register", "-name=db", "-address=192.0.2.7", f"-token={token}")
    eventually("CoreDNS forwards", lambda: "192.0.2.7" in attempt("busybox", "nslookup", "-type=a", "db.service.consul", NODE)[1])
    assert "192.0.2.7" in finish("resolver", {"image": "localhost/box:1", "command": ["nslookup", "-type=a", "db.service.consul."]})


def backups():
    leader = next(it.split()[0] for it in admin("operator", "raft", "list-peers").splitlines() if " leader " in it)
    kubectl("-n", "t", "debug", leader, "-c=files", "--image=localhost/box:1", "--target=tribune", "--profile=restricted", "--", "sleep", "600")
    files, folder = f"kubectl -n t exec {leader} -c files --", "/var/lib/tribune/backups"
    name = eventually("there is a backup", lambda: run("sh", "-c", f"{files} ls /proc/1/root{folder}").split(), 90)[0]
    run("sh", "-c", f"{files} cat /proc/1/root{folder}/{name} > copy.snap")
    tribune("snapshot", "inspect", "copy.snap")
    assert "Dry run" in kubectl("-n", "t", "exec", leader, "-c", "tribune", "--", "tribune", "snapshot", "restore", "-dry-run", f"{folder}/{name}")


def outage():
    """Follows `usage`. CoreDNS answers without a quorum."""
    kubectl("cordon", "n1")
    kubectl("-n", "t", "delete", "pod", "tribune-1", "tribune-2")
    eventually("no server is ready", lambda: "true" not in kubectl("-n", "t", "get", "pod", "tribune-0", "-o=jsonpath={..ready}"))
    time.sleep(3)
    assert "192.0.2.7" in run("busybox", "nslookup", "-type=a", "db.service.consul", NODE)
    kubectl("uncordon", "n1")
    helm()


def mistakes():
    refuses('config=log_levle = "debug"', "log_levle")
    assert "log_levle" not in kubectl("-n", "t", "get", "configmap/tribune-config", "-o=yaml")
    refuses("datacenter=other", "must stay dc1")
    refuses("fullnameOverride=other", "set fullnameOverride=tribune", "other-prepare")
    kubectl("-n", "t", "delete", "job/other-prepare")
    helm()


def faults():
    with meanwhile(departures_of_pods):
        roll()
        kubectl("rollout", "restart", "deployment/web")
        os.kill(process("^tribune sync kubernetes"), signal.SIGKILL)
        kubectl("rollout", "status", "deployment/web", "--timeout=3m")
        catches_up()
        pid = process("^kube-apiserver")
        command = read(f"/proc/{pid}/cmdline").split("\0")[:-1]
        os.kill(pid, signal.SIGKILL)
        eventually("the sync notices", lambda: "waiting" in attempt(BINARY, "sync", "status", f"-token={token}")[1])
        time.sleep(15)
        start("api", "env", "-C", os.path.expanduser("~"), *command)
        eventually("the API server is back", lambda: kubectl("get", "--raw", "/readyz"))
        roll()


def upgrade():
    key = lambda: kubectl("-n", "t", "get", "secret/tribune", "configmap/tribune-ca", "-o=jsonpath={.items[*].data}")
    uids = lambda: set(kubectl("-n", "t", "get", "pods", "-l=app.kubernetes.io/component=server", "-o=jsonpath={.items[*].metadata.uid}").split())
    before = key(), uids()
    with meanwhile(writes_at_service, writes_at_agent, departures_of_pods):
        kubectl("rollout", "restart", "deployment/web")
        helm("backups.retain=5", "sync.denyNamespaces={other}")
        roll()
    assert key() == before[0] and not uids() & before[1]


def xds():
    """A pod calls another one. The bootstrap is made as the book says."""
    helm("xds.enabled=true")
    reader = json.loads(admin("acl", "token", "create", "-format=json", "-templated-policy=builtin/dns"))["SecretID"]
    config = admin("xds", "bootstrap", "-id=shop", f"-token={reader}", "-xds-addr=https://tribune.t.svc:18000", "-ca-file=/ca/ca.pem")
    kubectl("create", "configmap", "xds-ca", "--from-file=ca.pem")
    folders = {"usr": "/usr", "lib": "/lib", "lib64": "/lib64", "grpcio": f"{HERE}/grpcio"}
    volumes = [{"name": "ca", "configMap": {"name": "xds-ca"}}, *({"name": name, "hostPath": {"path": it}} for name, it in folders.items())]
    python = lambda code: {
        "image": "localhost/box:1", "command": ["/usr/bin/python3", "-c", f"import concurrent.futures, grpc; {code}"],
        "env": [{"name": "PYTHONPATH", "value": "/grpcio"}, {"name": "GRPC_XDS_BOOTSTRAP_CONFIG", "value": config}],
        "volumeMounts": [{"name": it["name"], "mountPath": f"/{it['name']}"} for it in volumes]}
    server = python("h = grpc.method_handlers_generic_handler('a', {'B': grpc.unary_unary_rpc_method_handler(lambda it, _: it * 2)}); "
                    "s = grpc.server(concurrent.futures.ThreadPoolExecutor(), [h]); s.add_insecure_port('0.0.0.0:80'); s.start(); s.wait_for_termination()")
    apply(service("echo", selector={"app": "echo"}), {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "echo", "labels": {"app": "echo"}},
          "spec": {"containers": [server | {"name": "c"}], "volumes": volumes}})
    caller = python("print(grpc.insecure_channel('xds:///echo-default').unary_unary('/a/B')(b'ab', timeout=50, wait_for_ready=True))")
    assert "b'abab'" in finish("caller", caller, volumes=volumes)


def rotation():
    assert "The Helm chart manages this key" in attempt(BINARY, "cluster-key", "rotate", f"-token={token}")[1]
    refuses("rotation=switch", "first set rotation=trust")
    # The list fails until gossip has the new addresses of restarted servers.
    listed = lambda: eventually("all members answer", lambda: admin("keyring", "-list"), 180, 1)
    gossip_keys = lambda: {it for it in listed().split() if it.endswith("=")}
    old_tokens = [secret("tribune-tokens", f"{it}.token") for it in ("management", "dns", "sync")]
    old_gossip, old_trust = gossip_keys(), write("old.pem", read("ca.pem"))
    with meanwhile(writes_at_service, writes_at_agent, lookups_at_service, departures_of_pods):
        for step, count in ("trust", 2), ("switch", 1), ("switch", 1), ("finish", 1):
            print(time.strftime("   %X"), step)
            helm(f"rotation={step}")
            load_credentials()
            assert read("ca.pem").count("BEGIN") == count
        roll()
    assert all("ACL not found" in attempt(BINARY, "acl", "token", "read", "-self", f"-token={it}")[1] for it in old_tokens)
    assert "unknown authority" in attempt(BINARY, "members", f"-http-addr=https://{https}:8501", f"-ca-file={old_trust}")[1]
    assert len(gossip_keys()) == 1 and not gossip_keys() & old_gossip
    # A server that has lost its volume has only the Secrets.
    kubectl("-n", "t", "delete", "pvc/data-tribune-2", "pod/tribune-2")
    eventually("it votes again", lambda: kubectl("-n", "t", "exec", "tribune-2", "--", "tribune", "ready", "-voter") or True, 240, 2)
    eventually("it has the gossip key", lambda: len(gossip_keys()) == 1)


def dependency():
    run("sh", "-c", f"mkdir -p shop/charts && cp -r {HERE}/helm shop/charts/tribune")
    write("shop/Chart.yaml", json.dumps({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [
        {"name": "tribune", "version": "*", "condition": "tribune.enabled"}]}))
    kubectl("create", "priorityclass", "high", "--value=9")
    values = ["enabled=true", f"image={IMAGE}", "servers=1", "resources.requests.cpu=10m", "priorityClassName=high", "commonLabels.team=7",
              "podAnnotations.a=true", "jobs.podAnnotations.a=false", "podSecurityContext.runAsUser=9000"]
    install = lambda name, *flags: run("helm", "upgrade", "--install", name, "./shop", *flags, *(f"--set=tribune.{it}" for it in values))
    install("shop", "--wait")
    pod = api("/api/v1/namespaces/default/pods/shop-tribune-0")
    assert (pod["metadata"]["annotations"]["a"], pod["spec"]["priority"], pod["spec"]["securityContext"]["runAsUser"]) == ("true", 9, 9000)
    assert "service/shop-tribune" in kubectl("get", "services", "-l=team=7", "-o=name").split()
    run("helm", "uninstall", "shop")
    # Earlier charts gave a dependency the bare name of the release.
    kubectl("create", "configmap", "old-ca")
    kubectl("annotate", "configmap", "old-ca", "tribune/authority=1")
    assert "serviceName: old-servers" in install("old", "--dry-run=server")


def scaling():
    for count in 5, 3, 1, 3:
        with meanwhile(writes_at_service, writes_at_agent):
            helm(f"servers={count}")
            pods = lambda: kubectl("-n", "t", "get", "pods", "-l=app.kubernetes.io/component=server", "-o=name").split()
            eventually(f"there are {count} pods", lambda: len(pods()) == count, 120)
            peers = admin("operator", "raft", "list-peers")
            assert (len(peers.splitlines()), peers.count(" true ")) == (count + 1, count), peers
    kubectl("cordon", "n1")
    kubectl("-n", "t", "delete", "pod", "tribune-2")
    kubectl("-n", "t", "scale", "statefulset/tribune", "--replicas=1")
    kubectl("uncordon", "n1")
    eventually("one pod is left", lambda: len(pods()) == 1, 120)
    admin("kv", "put", "a", "b")
    kubectl("-n", "t", "scale", "statefulset/tribune", "--replicas=3")
    helm()


def latency():
    """From the moment at which the API server shows that a pod is ready, or is asked to delete it, until DNS does."""
    apply(service("quick", selector={"app": "quick"}))
    pods, times = "/api/v1/namespaces/default/pods", []
    for n in range(50):
        api(pods, "POST", {**template("quick"), "metadata": {"name": f"q{n}", "labels": {"app": "quick"}}})
        watch = urllib.request.Request(f"https://{NODE}:6443{pods}?watch=1&fieldSelector=metadata.name%3Dq{n}", headers=ADMIN)
        with urllib.request.urlopen(watch, timeout=60, context=API) as events:
            for status in (json.loads(it)["object"]["status"] for it in events):
                if any((it["type"], it["status"]) == ("Ready", "True") for it in status.get("conditions", [])):
                    break
        for is_wanted in True, False:
            began = time.time()
            is_wanted or api(f"{pods}/q{n}", "DELETE")
            eventually("DNS follows", lambda: (status["podIP"] in resolve(DNS, "quick-default.service.consul")) == is_wanted, pause=0.002)
            times.append((time.time() - began) * 1000)
    for name, part in ("ready", times[::2]), ("deleted", times[1::2]), ("both", times):
        part = sorted(part)
        print(f"   {name}: p50 {part[len(part) // 2]:.0f} ms, p99 {part[len(part) * 99 // 100 - 1]:.0f} ms, max {part[-1]:.0f} ms")


def size():
    for n in range(100):
        endpoints = [{"addresses": [f"10.9.{n}.{it + 1}"], "nodeName": "n1", "targetRef": {"kind": "Pod", "name": f"big{n}-{it}"}} for it in range(50)]
        api("/api/v1/namespaces/default/services", "POST", service(f"big{n}", clusterIP="None"))
        api("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", "POST", {
            "metadata": {"name": f"big{n}", "labels": {"kubernetes.io/service-name": f"big{n}"}},
            "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": endpoints})
    eventually("all endpoints are there", lambda: 5000 <= len(get("health/node/kubernetes-default")[0]))
    indexes = lambda: [get(it)[1] for it in ("catalog/services", "health/state/any", "kv/tribune/?recurse", "session/list")]
    time.sleep(5)
    before = indexes()
    time.sleep(130)
    peak = resident_peak_mib(process("^tribune sync kubernetes"))
    print(f"   5,000 endpoints: at most {peak:.0f} MiB")
    assert indexes() == before and peak < 100


def reinstallation():
    run("helm", "uninstall", "tribune", "-n", "t", "--wait")
    eventually("the pods are gone", lambda: "No resources" in kubectl("-n", "t", "get", "pods"), 120)
    helm(f"image={IMAGE}")
    assert admin("kv", "get", "kept") == "yes"


def manifest():
    kubectl("create", "namespace", "old")
    kubectl("-n", "old", "create", "secret", "generic", "tribune", f"--from-literal=cluster.key={tribune('keygen')}")
    kubectl("-n", "old", "apply", "-f", "-", input=read(f"{HERE}/kubernetes.yaml").replace("tribune:0.5.0", IMAGE))
    kubectl("-n", "old", "rollout", "status", "statefulset/tribune", "--timeout=3m")


try:
    kubectl("create", "namespace", "t")
    kubectl("label", "namespace", "t", *(f"pod-security.kubernetes.io/{it}=restricted" for it in ("enforce", "warn")))
    began = time.time()
    earlier = os.environ["OLD_IMAGE"]
    notes = helm(f"image={earlier or IMAGE}", "sync.enabled=true", "backups.interval=1m", "resources.requests.cpu=10m", chart="earlier" if earlier else "helm")
    print(f"installed in {time.time() - began:.0f} s")
    admin("kv", "put", "kept", "yes")
    load_credentials()
    https, dns_service = kubectl("-n", "t", "get", "service/tribune", "service/tribune-dns", "-o=jsonpath={..clusterIP}").split()
    dns_token = json.loads(admin("acl", "token", "create", "-format=json", "-templated-policy=builtin/dns"))["SecretID"]
    agent("machine", NODE, f"-join-token={admin('join-token', 'create')}", f'-hcl=acl {{ tokens {{ dns = "{dns_token}" }} }}',
          '-hcl=addresses { http = "127.0.0.1" }', '-retry-join=provider=k8s namespace=t label_selector="app.kubernetes.io/component=server"')
    apply(service("web", selector={"app": "web"}), {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
          "spec": {"replicas": 4, "selector": {"matchLabels": {"app": "web"}}, "template": template("web")}})
    catches_up()
    if earlier:
        from_earlier_release()
    for part in usage, backups, outage, mistakes, latency, faults, upgrade, xds, rotation, scaling, size, reinstallation, dependency, manifest:
        if part.__name__ in sys.argv[1:] or not sys.argv[1:]:
            print(time.strftime("%X"), part.__name__)
            part()
except BaseException:
    subprocess.run("kubectl get pods -A; kubectl -n t get events | tail -n 15; "
                   "kubectl -n t logs -l app.kubernetes.io/name=tribune --prefix --tail=12", shell=True)
    raise
