"""The operations that Consul has too."""

from harness.agent import chunks
from harness.api import Json
from wide.data import LARGE, TOKEN, VALUE, folders, sets
from wide.steps import (
    PTR,
    RECONNECT,
    SRV,
    A,
    Request,
    Row,
    arrival,
    create,
    expect,
    get,
    put,
    resolve,
    row,
    run,
    spawn,
    steps,
    tell,
    timed,
    untimed,
    watched,
)

KEY, CHECK, NODE, PORT = '"Key":', '"CheckID":', '"Node":"x', '"Port":80,'
READ, WRITE = get("kv/keys/1/100", {VALUE: 1}), put("kv/a", "$n$")
SESSION = create("session/create", {"TTL": "30s"}, "ID")
OWN = "service:own"


def transaction(operations: list[Json]) -> Request:
    return put("txn", operations, {KEY: len(operations)})


KEYS = {
    "read a key": row(READ),
    "read a key, new connection": row(RECONNECT, READ),
    "read a key, consistent": row(get("kv/keys/1/100?consistent", {VALUE: 1})),
    "read a missing key": row(Request("GET", "kv/none", status=404)),
    "read 500 KB": row(get("kv/large?raw", LARGE[-40:])),
    "read 500 KB as JSON": row(get("kv/large", '"Key":"large"')),
    "write 500 KB": row(put("kv/large", f"$n${LARGE}")),
    "write a key": row(WRITE),
    "write a key, new connection": row(RECONNECT, WRITE),
    "read 100 keys": row(get("kv/keys/1/?recurse", {KEY: 100})),
    "read 20,000 keys": row(get("kv/keys/?recurse", {KEY: 20_000})),
    "list 200 folders": row(get("kv/keys/?keys&separator=/", {"keys/": 200})),
    "list 20,000 names": row(get("kv/keys/?keys", {"keys/": 20_000})),
    "read 20,000 keys, narrow token": row(
        Request("GET", "kv/keys/?recurse", has={KEY: 100}, token="$reader$")
    ),
    "delete 2,000 keys": Row(
        steps(
            *(transaction(it) for it in chunks(sets(folders("tree", 2000)), 64)),
            timed(Request("DELETE", "kv/tree/?recurse", has="true")),
            Request("GET", "kv/tree/?keys", status=404),
        )
    ),
    "transaction of 50 writes": row(transaction(sets(folders("txn", 50), f"$n${VALUE}"))),
    "transaction of 50 reads": row(
        transaction([{"KV": {"Verb": "get", "Key": it}} for it in folders("keys", 50)])
    ),
    "create and destroy a session": row(SESSION, put("session/destroy/$ID$")),
    "renew a session": Row(timed(put("session/renew/$ID$", has="$ID$")), steps(SESSION)),
    "acquire and release": Row(
        timed(put("kv/lock?acquire=$ID$"), put("kv/lock?release=$ID$")), steps(SESSION)
    ),
    "a watcher sees a key": Row(watched("kv/a?raw", WRITE, "$n$")),
}

AGENT = {
    "a watcher sees a registration": Row(
        steps(
            watched(
                "health/service/new", tell("service/register", {"Name": "new", "Port": 80}), PORT
            ),
            untimed(watched("health/service/new", tell("service/deregister/new"), {PORT: 0})),
        )
    ),
    "a watcher sees a check": Row(
        steps(
            watched("health/service/own", tell(f"check/fail/{OWN}"), {'"critical"': 1}),
            watched("health/service/own", tell(f"check/pass/{OWN}"), {'"passing"': 2}),
        )
    ),
    "register and deregister at the agent": row(
        tell("service/register", {"Name": "brief", "Check": {"TTL": "1m"}}),
        tell("service/deregister/brief"),
    ),
    "a heartbeat that changes nothing": row(tell(f"check/pass/{OWN}")),
    "a heartbeat that changes its note": Row(
        steps(timed(tell(f"check/pass/{OWN}?note=$n$")), get("agent/checks", "$n$"))
    ),
    "create a token and use it": row(
        create("acl/token", TOKEN, "SecretID"),
        READ._replace(token="$SecretID$"),
    ),
    "fire an event": row(put("event/fire/e", "x", '"Name":"e"')),
    "the agent itself": row(get("agent/self", '"NodeName":"agent-')),
    "the agent's services": row(get("agent/services", '"Service":"own"')),
    "metrics": row(get("agent/metrics", '"Gauges":')),
    "the leader": row(get("status/leader", ":8300")),
}

CATALOG = {
    "register in the catalog": row(
        put(
            "catalog/register",
            {"Node": "y", "Address": "10.0.0.2", "Service": {"Service": "y", "Meta": {"n": "$n$"}}},
        )
    ),
    "health of 5": row(get("health/service/small7?passing", {CHECK: 5})),
    "health of 1,000": row(get("health/service/large?passing", {CHECK: 1000})),
    "health of 5, cached": row(get("health/service/small7?passing&cached", {CHECK: 5})),
    "health of 1,000, cached": row(get("health/service/large?passing&cached", {CHECK: 1000})),
    "health of 1,000 with a tag": row(get("health/service/large?tag=t3", {CHECK: 100})),
    "health of 1,000 with a filter": row(
        get("health/service/large?filter=Service.Meta.v+%3D%3D+1", {CHECK: 333})
    ),
    "health of 1,000 by distance": row(get("health/service/large?near=_agent", {CHECK: 1000})),
    "all checks": row(get("health/state/any", {NODE: 3000})),
    "critical checks": row(get("health/state/critical", {'"Node":"z"': 1, NODE: 0})),
    "all services": row(get("catalog/services", {'"small': 200, '"other': 200})),
    "all nodes": row(get("catalog/nodes", {NODE: 1000})),
    "one node": row(get("catalog/node/x7", {PORT: 3})),
    "summaries of all services": row(get("internal/ui/services", {'"Name":"small': 200})),
    "query of 5": row(get("query/small7/execute", {CHECK: 5})),
    "query of 1,000": row(get("query/large/execute", {CHECK: 1000})),
    # Consul puts only three records into an answer over UDP, and TCP has room for about 500.
    "DNS of 5": row(resolve("small7.service.consul", A, 3)),
    "DNS of 1,000 over TCP": row(resolve("large.service.consul", SRV, 400, tcp=True)),
    "DNS of a query": row(resolve("small7.query.consul", A, 3)),
    "DNS of new unknown names": row(resolve("no$n$.service.consul", A, 0)),
    "DNS of an address": row(resolve("8.0.0.192.in-addr.arpa", PTR, 1)),
}

OTHER_DATACENTER = {
    "dc2: read a key": row(get("kv/keys/1/100?dc=dc2", {VALUE: 1})),
    "dc2: read 20,000 keys": row(get("kv/keys/?recurse&dc=dc2", {KEY: 20_000})),
    "dc2: write a key": row(put("kv/a?dc=dc2", "$n$")),
    "dc2: write 500 KB": row(put("kv/large?dc=dc2", f"$n${LARGE}")),
    "dc2: a watcher sees a key": Row(watched("kv/a?raw&dc=dc2", put("kv/a?dc=dc2", "$n$"), "$n$")),
    "dc2: health of 5": row(get("health/service/small7?passing&dc=dc2", {'"dc2"': 5})),
    "dc2: health of 1,000": row(get("health/service/large?passing&dc=dc2", {'"dc2"': 1000})),
    "dc2: DNS of 5": row(resolve("small7.service.dc2.consul", A, 3)),
    "dc2: DNS of 1,000 over TCP": row(resolve("large.service.dc2.consul", SRV, 400, tcp=True)),
    "dc2: command: kv get": row(run("kv get -datacenter=dc2 keys/1/100", "v" * 200)),
    "dc2: command: catalog nodes": row(run("catalog nodes -datacenter=dc2", {"192.0.": 1000})),
}

COMMANDS = {
    "command: kv get": row(run("kv get keys/1/100", "v" * 200)),
    "command: kv export": row(run("kv export keys/", {'"key":': 20_000})),
    "command: kv import of 5": row(run("kv import @5.json", {"imported/": 5})),
    "command: kv import of 500": row(run("kv import @500.json", {"imported/": 500})),
    "command: kv delete": Row(steps(put("kv/brief"), timed(run("kv delete brief", "Success")))),
    "command: members": row(run("members", {"alive": 4})),
    "command: catalog nodes": row(run("catalog nodes", {"192.0.": 1000})),
    "command: lock": row(run("lock job echo held", "held")),
    "command: watch sees a key": Row(
        arrival(transaction(sets(["a"], "$n$")), expect("$n$")),
        spawn("watch -type=key -key=a cat", KEY),
    ),
    "command: snapshot save": row(run("snapshot save backup.snap", "Saved")),
}

# These come before the rows whose writes would make the answers differ between the systems.
WHOLE_STATE = {
    "list tokens": row(get("acl/tokens", {'"Name":"reader"': 500})),
    "download a backup": row(get("snapshot", {})),
}

ROWS = WHOLE_STATE | KEYS | CATALOG | AGENT | OTHER_DATACENTER | COMMANDS
