"""What the comparison ignores. Each exception names its row in the book or in README.md."""

import json
import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from .cluster import HIDDEN, Cluster
from .step import Answer, Json, Step


@dataclass(frozen=True)
class Pair:
    """Different answers to one step."""

    earlier: list[Step]
    step: Step
    # That of Consul.
    cluster: Cluster
    consul: Answer
    tribune: Answer


Correction = Callable[[Pair], Pair]
Rewrite = Callable[[Step, Answer], Answer]
Omission = Callable[[Step, Cluster], bool]

CORRECTIONS: list[tuple[str, Correction]] = []
REWRITES: list[tuple[str, Rewrite]] = []
OMISSIONS: list[tuple[str, Omission]] = []


def rewrites(entry: str) -> Callable[[Rewrite], None]:
    """Declares a function that removes a difference from the answers of both programs."""
    return lambda it: REWRITES.append((entry, it))


def corrects(entry: str) -> Callable[[Correction], None]:
    """Declares a function that removes a difference only where its cause is present."""
    return lambda it: CORRECTIONS.append((entry, it))


def omits(entry: str) -> Callable[[Omission], None]:
    """Declares a function that says whether a step is left out. It may look at that of Consul."""
    return lambda it: OMISSIONS.append((entry, it))


def require_entries(book: Path) -> None:
    pages = [book / "differences.md", book / "vectors.md", Path(__file__).with_name("README.md")]
    text = "".join(it.read_text() for it in pages)
    for entry, _ in [*CORRECTIONS, *REWRITES, *OMISSIONS]:
        if f"\n| {entry} |" not in text:
            raise LookupError(f"{book} has no entry for the exception {entry!r}")


def leaves_out(step: Step, consul: Cluster) -> bool:
    return any(is_omitted(step, consul) for _, is_omitted in OMISSIONS)


def normalise(step: Step, answer: Answer) -> Answer:
    for _, rewrite in REWRITES:
        answer = rewrite(step, answer)
    return Answer(answer.status, comparable(answer.body))


def reconcile(pair: Pair) -> list[Answer]:
    for _, correct in CORRECTIONS:
        if pair.consul != pair.tribune:
            pair = correct(pair)
    return [Answer(it.status, comparable(it.body)) for it in (pair.consul, pair.tribune)]


def comparable(value: Json, field: str = "") -> Json:
    """Removes what differs between two runs of Consul too: indexes, order, and the servers."""
    if isinstance(value, dict):
        varying = ("CreateIndex", "ModifyIndex", "Index", "LastContact", "consul")
        return {name: comparable(it, name) for name, it in value.items() if name not in varying}
    if isinstance(value, list):
        rows = [
            comparable(it)
            for it in value
            if not (isinstance(it, dict) and it.get("Node") in SERVERS)
        ]
        is_ordered = field in ("Tags", "ServiceTags", "Results")
        return rows if is_ordered else sorted(rows, key=lambda it: json.dumps(it, sort_keys=True))
    return value


SERVERS = ("server", "server2")


def without_fields(answer: Answer, *names: str) -> Answer:
    return Answer(answer.status, without(answer.body, lambda name, _: name in names))


def without(value: Json, is_dropped: Callable[[str, Json], bool]) -> Json:
    """Removes some fields at any depth, the innermost first."""
    if isinstance(value, dict):
        inner = {name: without(it, is_dropped) for name, it in value.items()}
        return {name: it for name, it in inner.items() if not is_dropped(name, it)}
    if isinstance(value, list):
        return [without(it, is_dropped) for it in value]
    return value


def with_rows(answer: Answer, change: Callable[[dict[str, Json]], dict[str, Json]]) -> Answer:
    """Replaces each object at any depth."""

    def visit(value: Json) -> Json:
        if isinstance(value, dict):
            return change({name: visit(it) for name, it in value.items()})
        return [visit(it) for it in value] if isinstance(value, list) else value

    return Answer(answer.status, visit(answer.body))


@corrects("Status 400")
def _(pair: Pair) -> Pair:
    if (pair.consul.status, pair.tribune.status) == (500, 400):
        return replace(pair, consul=Answer(400, pair.consul.body))
    return pair


@rewrites("Additions")
def _(step: Step, answer: Answer) -> Answer:
    names = ["PeerName", "ExposedPort", "TTLRemaining"]
    if step.target.startswith("/v1/agent/services"):
        names.append("Datacenter")
    if step.verb == "DNS":
        names.append("Authority")
    return without_fields(answer, *names)


# The texts with which either program refuses a mistaken request. Others are compared literally.
REFUSALS = [
    "Permission denied",
    "aliases an existing query name",
    "Cannot modify non-existent prepared query",
    "invalid session",
    "is in critical state",
    "Unknown (service|check)",
    "does not have associated TTL",
    "No service registered with ID",
    "failed index check for key",
    "on node .* doesn't exist",
    "index is stale",
    "Missing (node|service|check .*) registration",
]


@rewrites("Wording of errors")
def _(step: Step, answer: Answer) -> Answer:
    def kind(text: str) -> str:
        is_refusal = any(re.search(it, text) for it in REFUSALS)
        return "a refusal" if is_refusal else re.sub(r"^(rpc error making call: )+", "", text)

    if answer.status >= 400 and isinstance(answer.body, str):
        return Answer(answer.status, kind(answer.body))
    if "Permission denied" in json.dumps(answer.body):
        return without_fields(answer, "Errors")
    return with_rows(answer, lambda it: it | {"What": kind(it["What"])} if "What" in it else it)


@rewrites("Empty values")
def _(step: Step, answer: Answer) -> Answer:
    names = ("Meta", "ServiceMeta", "Tags", "ServiceTags", "ServiceChecks", "NodeChecks")
    return Answer(answer.status, without(answer.body, lambda name, it: name in names and not it))


@rewrites("Spelling of names and ids")
def _(step: Step, answer: Answer) -> Answer:
    def lower(value: Json, field: str) -> Json:
        if isinstance(value, dict):
            return {it.lower() if field == "Services" else it: lower(value[it], it) for it in value}
        if isinstance(value, list):
            return [lower(it, field) for it in value]
        is_name = field in ("Node", "ID", "ServiceID", "CheckID", "NodeChecks")
        return value.lower() if is_name and isinstance(value, str) else value

    return Answer(answer.status, lower(answer.body, ""))


@corrects("`LockIndex` after a plain write")
def _(pair: Pair) -> Pair:
    locked: set[str] = set()
    reset: set[str] = set()
    for step in [*pair.earlier, pair.step]:
        for verb, key in key_writes(step):
            if verb == "lock":
                locked.add(key)
            elif key in locked:
                reset.add(key)

    def change(row: dict[str, Json]) -> dict[str, Json]:
        return row | {"LockIndex": None} if row.get("Key") in reset else row

    return replace(
        pair, consul=with_rows(pair.consul, change), tribune=with_rows(pair.tribune, change)
    )


def key_writes(step: Step) -> list[tuple[str, str]]:
    """The verb and the key of each lock and each plain write in a step."""
    put = re.match(r"/v1/kv/([^?]*)\??(acquire|release)?", step.target)
    if put and step.verb == "PUT" and put[2] != "release":
        return [("lock" if put[2] else "set", put[1])]
    return [(it["Verb"], it["Key"]) for it in operations(step, "KV", "lock", "set", "cas")]


@corrects("Checks of a changed service")
def _(pair: Pair) -> Pair:
    """Gives each check of Consul the name and the tags that its service has there."""

    def change(row: dict[str, Json]) -> dict[str, Json]:
        if not row.get("ServiceID") or "CheckID" not in row:
            return row
        node = pair.cluster.manage("GET", f"/v1/catalog/node/{row['Node']}?dc={datacenter}")
        for key, service in (node["Services"] if node else {}).items():
            if key.lower() == row["ServiceID"]:
                tags = {"ServiceTags": service["Tags"]} if service["Tags"] else {}
                row = {name: it for name, it in row.items() if name != "ServiceTags"}
                return row | tags | {"ServiceName": service["Service"]}
        return row

    # A prepared query names the datacenter to which it has failed over.
    body = pair.consul.body if isinstance(pair.consul.body, dict) else {}
    datacenter = "dc2" if "dc=dc2" in pair.step.target else body.get("Datacenter", "dc1")
    return replace(pair, consul=with_rows(pair.consul, change))


@omits("Checks of a changed service")
def _(step: Step, consul: Cluster) -> bool:
    named = re.match(r"/v1/health/checks/(\w+)|SRV .*?([\w-]+)(\._tcp)?\.service", step.target)
    if step.token or (step.target.startswith("SRV ") and ".query." in step.target):
        names = ["web", "db"]
    else:
        names = [(named[1] or named[2]).lstrip("_")] if named else []
    for name in names:
        for datacenter in ["dc1"] if consul.has_tokens else ["dc1", "dc2"]:
            instances = consul.manage("GET", f"/v1/health/service/{name}?dc={datacenter}")
            own = [check for it in instances for check in it["Checks"] if check["ServiceID"]]
            listed = consul.manage("GET", f"/v1/health/checks/{name}?dc={datacenter}")
            if len(own) != len(listed) or any(it["ServiceName"] != name for it in own):
                return True
    return False


@omits("Checks of a changed service")
def _(step: Step, consul: Cluster) -> bool:
    """An agent keeps the old name even when the catalog has the new one."""
    if not step.token or not step.target.startswith("/v1/agent/"):
        return False
    services = consul.manage("GET", "/v1/agent/services")
    return any(
        it["ServiceID"] in services and services[it["ServiceID"]]["Service"] != it["ServiceName"]
        for it in consul.manage("GET", "/v1/agent/checks").values()
    )


@omits("Token of a check")
def _(step: Step, consul: Cluster) -> bool:
    named = re.match(r"/v1/agent/check/(?:pass|warn|fail|update)/([^?]+)", step.target)
    if not named or not consul.has_tokens:
        return False
    check = consul.manage("GET", "/v1/agent/checks").get(named[1], {})
    service = consul.manage("GET", "/v1/agent/services").get(check.get("ServiceID"))
    return bool(service and service["Service"] != check["ServiceName"])


@omits("Weights with `IgnoreCheckIDs`")
def _(step: Step, consul: Cluster) -> bool:
    named = re.match(r"SRV (\w+)\.query", step.target)
    queries = consul.manage("GET", "/v1/query") if named else []
    return any(
        named and it["Name"] == named[1] and it["Service"]["IgnoreCheckIDs"] for it in queries
    )


@rewrites("`matches` without the key")
def _(step: Step, answer: Answer) -> Answer:
    if "matches" not in step.target or answer.status != 200:
        return answer
    return Answer(200, [it for it in answer.body if it["Service"].get("Meta")])


def operations(step: Step, kind: str, *verbs: str) -> list[Json]:
    """The operations of a transaction on this kind of row."""
    if step.target != "/v1/txn":
        return []
    return [it[kind] for it in step.body if kind in it and it[kind]["Verb"] in verbs]


def written_nodes(step: Step, consul: Cluster) -> list[tuple[str, str, dict[str, str]]]:
    """The name and the id of each node that a step writes, with all ids before that."""
    is_registration = step.target == "/v1/catalog/register"
    rows = (
        [step.body]
        if is_registration
        else [it["Node"] for it in operations(step, "Node", "set", "cas")]
    )
    if not rows:
        return []
    stored = consul.manage("GET", f"/v1/catalog/nodes?dc={rows[0].get('Datacenter', 'dc1')}")
    ids = {it["Node"]: it["ID"] for it in stored}
    written = []
    for row in rows:
        if not (row.get("SkipNodeUpdate") and row["Node"].lower() in map(str.lower, ids)):
            written.append((row["Node"], row.get("ID", ""), ids))
            ids = ids | {row["Node"]: row.get("ID", "")}
    return written


def renamed_nodes(step: Step, consul: Cluster) -> list[str]:
    """The former names of the nodes that a step renames, in lower case."""
    names = []
    for name, new, ids in written_nodes(step, consul):
        names += [old.lower() for old in ids if new and ids[old] == new and old != name]
    return names


def id_of(name: str, ids: dict[str, str]) -> str | None:
    return next((ids[it] for it in reversed(ids) if it.lower() == name.lower()), None)


@omits("A node without its id")
def _(step: Step, consul: Cluster) -> bool:
    return any(not new and id_of(name, ids) for name, new, ids in written_nodes(step, consul))


@omits("A rename to a name in use")
def _(step: Step, consul: Cluster) -> bool:
    for name, new, ids in written_nodes(step, consul):
        if new and new in ids.values() and ids.get(name) != new and id_of(name, ids) is not None:
            return True
    return False


@omits("`TaggedAddresses` in a transaction")
def _(step: Step, consul: Cluster) -> bool:
    return any(
        "TaggedAddresses" in it["Service"] for it in operations(step, "Service", "set", "cas")
    )


@omits("A refused `cas` in the catalog")
def _(step: Step, consul: Cluster) -> bool:
    if operations(step, "Node", "cas") and any(
        id_of(name, ids) not in (None, "", new) for name, new, ids in written_nodes(step, consul)
    ):
        return True
    for operation in operations(step, "Check", "cas"):
        check = operation["Check"]
        node = consul.manage("GET", f"/v1/catalog/node/{check['Node']}")
        services = ["", *map(str.lower, node["Services"])] if node else []
        # An earlier operation may remove them.
        if check.get("ServiceID", "").lower() not in services or step.body[0] != {
            "Check": operation
        }:
            return True
    return False


@omits("A condition after a new spelling")
def _(step: Step, consul: Cluster) -> bool:
    for kind in ("Service", "Check"):
        respelled: list[list[str]] = []
        for operation in operations(step, kind, "set", "cas", "delete-cas"):
            row = operation[kind]
            if kind == "Service":
                name = [operation["Node"], row.get("ID") or row["Service"]]
            else:
                name = [row["Node"], row.get("CheckID") or row["Name"]]
            folded = [it.lower() for it in name]
            if operation["Verb"] != "set" and folded in respelled:
                return True
            if operation["Verb"] == "delete-cas":
                continue
            for spelling, stored in stored_rows(kind, name[0], consul):
                is_respelled = spelling != name and [it.lower() for it in spelling] == folded
                if is_respelled and content_of(kind, stored) == content_of(kind, row):
                    respelled.append(folded)
    return False


def stored_rows(kind: str, node: str, consul: Cluster) -> list[tuple[list[str], Json]]:
    """Each service or check of a node, after the node and the id as Consul spells them."""
    if kind == "Check":
        checks = consul.manage("GET", f"/v1/health/node/{node}")
        return [([it["Node"], it["CheckID"]], it) for it in checks]
    stored = consul.manage("GET", f"/v1/catalog/node/{node}")
    services = stored["Services"].values() if stored else []
    return [([stored["Node"]["Node"], it["ID"]], it) for it in services]


def content_of(kind: str, row: Json) -> list[Json]:
    """The fields of a service or a check that the sequences write, without its id and node."""
    if kind == "Check":
        service = row.get("ServiceID", "").lower()
        return [row["Name"], row["Status"], row.get("Output", ""), service]
    names = ["Service", "Tags", "Address", "Port", "Meta", "TaggedAddresses", "EnableTagOverride"]
    weights = row.get("Weights", {"Passing": 1, "Warning": 1})
    return [weights, *(row.get(it) or None for it in names)]


@rewrites("Repeated records")
def _(step: Step, answer: Answer) -> Answer:
    if step.verb != "DNS":
        return answer
    return Answer(answer.status, {section: list(set(it)) for section, it in answer.body.items()})


@rewrites("Unknown services and checks")
def _(step: Step, answer: Answer) -> Answer:
    is_at_agent = step.target.startswith(("/v1/agent/check/", "/v1/agent/service/maintenance/"))
    return Answer(500, answer.body) if is_at_agent and answer.status == 404 else answer


@omits("`lan_ipv4` in another datacenter")
def _(step: Step, consul: Cluster) -> bool:
    if step.target != "/v1/catalog/register" or step.body.get("Datacenter") != "dc2":
        return False
    return "lan_ipv4" in step.body.get("Service", {}).get("TaggedAddresses", {})


@rewrites("SRV of an unknown node")
def _(step: Step, answer: Answer) -> Answer:
    is_of_node = step.target.startswith("SRV ") and ".node." in step.target
    return Answer(0, answer.body) if is_of_node and answer.status == 3 else answer


@omits("Sessions of a check that is registered again")
def _(step: Step, consul: Cluster) -> bool:
    if not re.match("/v1/agent/(check|service)/register", step.target) or '"c' not in json.dumps(
        step.body
    ):
        return False
    sessions = consul.manage("GET", "/v1/session/node/client")
    return any(
        f'"{check.lower()}"' in json.dumps(step.body)
        for it in sessions
        for check in it["NodeChecks"] or []
    )


@omits("Rules and the case of names")
def _(step: Step, consul: Cluster) -> bool:
    return consul.has_tokens and any(it in step.to_line() for it in ["N1", "Web-1"])


@omits("Unknown services and checks")
def _(step: Step, consul: Cluster) -> bool:
    if not consul.has_tokens or "/deregister" not in step.target:
        return False
    if step.target.startswith("/v1/agent/"):
        kind, _, name = step.target.split("/")[3:]
        return name not in consul.manage("GET", f"/v1/agent/{kind}s")
    node = consul.manage("GET", f"/v1/catalog/node/{step.body['Node']}")
    checks = consul.manage("GET", f"/v1/health/node/{step.body['Node']}")
    if "ServiceID" in step.body:
        return not node or step.body["ServiceID"].lower() not in map(str.lower, node["Services"])
    return "CheckID" in step.body and step.body["CheckID"].lower() not in [
        it["CheckID"].lower() for it in checks
    ]


@omits("Forbidden reads in a transaction")
def _(step: Step, consul: Cluster) -> bool:
    hidden = HIDDEN.get(step.token, {})
    for operation in operations(step, "KV", "get", "get-tree"):
        is_whole_tree = step.token == "n1" and operation["Verb"] == "get-tree"
        if is_whole_tree or re.fullmatch(hidden.get("KV", ""), operation["Key"]):
            return True
    nodes = [it["Node"]["Node"] for it in operations(step, "Node", "get")]
    nodes += [it["Node"] for it in operations(step, "Service", "get")]
    nodes += [it["Check"]["Node"] for it in operations(step, "Check", "get")]
    reads_service = operations(step, "Service", "get") or operations(step, "Check", "get")
    return any(re.fullmatch(hidden.get("Node", ""), it) for it in nodes) or bool(
        "Service" in hidden and reads_service
    )


@omits("A forbidden node by its id")
def _(step: Step, consul: Cluster) -> bool:
    hidden = HIDDEN.get(step.token, {}).get("Node")
    if hidden is None:
        return False
    rows = [it["Node"] for it in operations(step, "Node", "get")]
    ids = [it["ID"] for it in rows if "ID" in it and not re.fullmatch(hidden, it["Node"])]
    nodes = consul.manage("GET", "/v1/catalog/nodes") if ids else []
    return any(it["ID"] in ids and re.fullmatch(hidden, it["Node"]) for it in nodes)


@omits("Forbidden writes without an effect")
def _(step: Step, consul: Cluster) -> bool:
    if step.token and step.target == "/v1/catalog/register":
        return "Service" not in step.body and "Check" not in step.body
    return step.token == "reader" and step.target.startswith("/v1/session/")


@omits("Queries for a removed node")
def _(step: Step, consul: Cluster) -> bool:
    is_of_node = step.verb == "WOKEN" and step.target.startswith("/v1/catalog/node/")
    return is_of_node and consul.manage("GET", step.target) is None


@omits("Wording of errors")
def _(step: Step, consul: Cluster) -> bool:
    """A check of an unknown service is a mistake, beside which a token may lack a permission."""
    if not step.token or not step.target.endswith("/register"):
        return False
    if step.target == "/v1/agent/check/register":
        return step.body.get("ServiceID", "") not in [
            "",
            *consul.manage("GET", "/v1/agent/services"),
        ]
    if step.target != "/v1/catalog/register" or "ServiceID" not in step.body.get("Check", {}):
        return False
    node, service = (
        consul.manage("GET", f"/v1/catalog/node/{step.body['Node']}"),
        step.body.get("Service", {}),
    )
    known = [service.get("ID") or service.get("Service"), *(node["Services"] if node else [])]
    return step.body["Check"]["ServiceID"] not in known


@rewrites("Forbidden writes without an effect")
def _(step: Step, answer: Answer) -> Answer:
    names_query = step.token and step.target.startswith("/v1/query/@")
    return Answer(500, answer.body) if names_query and answer.status == 403 else answer


@omits("Sessions with only a TTL")
def _(step: Step, consul: Cluster) -> bool:
    renamed = renamed_nodes(step, consul)
    sessions = consul.manage("GET", "/v1/session/list") if renamed else []
    return any(
        it["TTL"] and not it["NodeChecks"] and it["Node"].lower() in renamed for it in sessions
    )


@omits("`check-not-exists`")
def _(step: Step, consul: Cluster) -> bool:
    return step.token == "reader" and bool(operations(step, "KV", "check-not-exists"))


@omits("Rows of another owner")
def _(step: Step, consul: Cluster) -> bool:
    if not step.token or step.is_read():
        return False
    if renamed_nodes(step, consul):
        return True
    if step.target.startswith("/v1/agent/service/register"):
        service = step.body.get("ID") or step.body["Name"]
        checks = consul.manage("GET", "/v1/agent/checks")
        names = ["c1", f"service:{service}"]
        return any(checks[it]["ServiceID"] != service for it in names if it in checks)
    if step.target != "/v1/catalog/register" or "Check" not in step.body:
        return False
    check = step.body["Check"]
    name, service = check.get("CheckID", check["Name"]), check.get("ServiceID", "")
    stored = consul.manage("GET", f"/v1/health/node/{step.body['Node']}")
    owners = [it["ServiceID"] for it in stored if it["CheckID"].lower() == name.lower()]
    return any(it != service for it in owners)


@omits("Permissions for stored rows")
def _(step: Step, consul: Cluster) -> bool:
    if step.token and step.target.startswith("/v1/catalog/node/"):
        node = consul.manage("GET", step.target)
        return bool(node) and any(key != it["Service"] for key, it in node["Services"].items())
    verbs = ["set", "cas", "delete", "delete-cas"]
    for operation in operations(step, "Service", *verbs) if step.token else []:
        row = operation["Service"]
        node = consul.manage("GET", f"/v1/catalog/node/{operation['Node']}")
        stored = (node["Services"] if node else {}).get(row.get("ID") or row["Service"])
        is_deletion = operation["Verb"].startswith("delete")
        if stored["Service"] != row["Service"] if stored else is_deletion:
            return True
    for operation in operations(step, "Check", *verbs) if step.token else []:
        row = operation["Check"]
        checks = consul.manage("GET", f"/v1/health/node/{row['Node']}")
        name = (row.get("CheckID") or row["Name"]).lower()
        if any(
            it.get("ServiceID")
            for it in [row, *(it for it in checks if it["CheckID"].lower() == name)]
        ):
            return True
    return False
