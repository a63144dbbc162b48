"""The operations that only Tribune has."""

from wide.common import WRITE, transaction
from wide.data import folders, instance, sets
from wide.steps import (
    Contents,
    Request,
    Row,
    Steps,
    arrival,
    expect,
    follow,
    get,
    put,
    row,
    run,
    spawn,
    steps,
    subscribe,
    timed,
    watched,
)

MOVED = "10.0.0.3"
RELABEL = put(
    "catalog/register",
    {"Node": "x0", "Address": "192.0.0.1", "NodeMeta": {"n": "$n$"}},
)
CONTEXT = {"context": {"targetingKey": "user-1", "email": "user@example.com"}}


def moves(service: str, count: int) -> Steps:
    """Times how soon a stream has another address of an instance, and then the first one again."""

    def move(address: str, has: Contents) -> Steps:
        moved = instance(0, service) | {"Address": address}
        change = put("catalog/register", {"Node": "x0", "Address": "192.0.0.1", "Service": moved})
        return arrival(change, expect(has))

    return move(MOVED, {MOVED: 1, "192.0.": count - 1}) + move("", {"192.0.": count})


def render(name: str, has: Contents) -> Steps:
    return run(f"template -once {template(name)}", has)


def rendering(name: str, has: Contents) -> Steps:
    return spawn(f"template {template(name)}", has)


def template(name: str) -> str:
    """The option for a template with a new destination, which its command prints."""
    return f"-template={name}.in:{name}.$n$:'cat {name}.$n$'"


def restart(count: int) -> Row:
    """The program prints a variable, and then waits for the end of its input."""
    program = f"env -prefix=env/{count}/ -- sh -c 'echo \"<$$changed>\"; exec cat'"
    return Row(arrival(put(f"kv/env/{count}/changed", "$n$"), expect("<$n$>")), spawn(program, "<"))


def apply(count: int, change: Request, has: str) -> Row:
    command = f"kv apply -prefix=applied/{count}/ files{count}"
    return Row(steps(change, timed(run(command, has))), run(command, {}))


def page(path: str, has: Contents) -> Row:
    return row(get(f"/ui/dc1/{path}", has))


DELIVERY = {
    "template of a key": Row(steps(WRITE, timed(render("key", "$n$")))),
    "template of 20,000 keys": row(render("tree", {" = v": 20_000})),
    "template of 5 instances": row(render("small", {"server 192.0.": 5})),
    "template of 1,000 instances": row(render("large", {"server 192.0.": 1000})),
    "template follows a key": Row(arrival(WRITE, expect("$n$")), rendering("key", "\n")),
    "template follows 5 instances": Row(moves("small0", 5), rendering("small", {"server": 5})),
    "template follows 1,000 instances": Row(
        moves("large", 1000), rendering("large", {"server": 1000})
    ),
    "env with 10 keys": row(run("env -once -prefix=env/10/ printenv", {"key": 9})),
    "env with 1,000 keys": row(run("env -once -prefix=env/1000/ printenv", {"key": 999})),
    "env restarts with 10 keys": restart(10),
    "env restarts with 1,000 keys": restart(1000),
    "kv apply changes 1 of 10 keys": apply(10, put("kv/applied/10/0"), "0 to create, 1 to change"),
    "kv apply changes 1 of 1,000 keys": apply(
        1000, put("kv/applied/1000/0"), "0 to create, 1 to change"
    ),
    "kv apply creates 1,000 keys": apply(
        1000, Request("DELETE", "kv/applied/1000/?recurse"), "1000 to create"
    ),
    "evaluate a flag": row(Request("POST", "/ofrep/v1/evaluate/flags/flag7", CONTEXT, '"on"')),
    "evaluate 100 flags": row(Request("POST", "/ofrep/v1/evaluate/flags", CONTEXT, {'"on"': 100})),
}

XDS = {
    "xDS: subscribe to 5 instances": row(subscribe(["small0"], {"192.0.": 5})),
    "xDS: subscribe to 1,000 instances": row(subscribe(["large"], {"192.0.": 1000})),
    "xDS: subscribe to 200 services": row(
        subscribe([f"other{it}" for it in range(200)], {"192.0.": 1000})
    ),
    "xDS follows 5 instances": Row(moves("small0", 5), subscribe(["small0"], "192.0.")),
    "xDS follows 1,000 instances": Row(moves("large", 1000), subscribe(["large"], "192.0.")),
}

CHANGES = {
    "changes: open a stream": row(follow("changes/kv/a"), expect("id:")),
    "changes: a stream has a key": Row(
        arrival(put("kv/a?flags=$n$"), expect("$n$")), follow("changes/kv/a")
    ),
    "changes: a stream has 50 keys": Row(
        arrival(transaction(sets(folders("txn", 50), "$n$")), expect({"$n$": 50})),
        follow("changes/kv/txn/"),
    ),
    "changes: a stream has 1 of 1,000 instances": Row(
        arrival(RELABEL, expect("$n$")), follow("changes/health/large")
    ),
    "changes: a blocking query has a key": Row(
        watched("changes/kv/a", put("kv/a?flags=$n$"), "$n$", listing="kv/a")
    ),
    "changes: watch -stream has a key": Row(
        arrival(put("kv/a?flags=$n$"), expect("$n$")), spawn("watch -stream -type=key -key=a", {})
    ),
}

PAGES = {
    "page: status": page("status", "failed"),
    "page: all services": page("services", "large"),
    "page: a service of 5": page("services/small7", "192.0.0.36"),
    "page: a service of 1,000": page("services/large", "192.0.0.1"),
    "page: all nodes": page("nodes", "192.0.0.1"),
    "page: a node": page("nodes/x7", "other7"),
    "page: a key": page("kv/keys/1/100/edit", "v" * 200),
    "page: a folder of 200 folders": page("kv/keys/", "keys/1/"),
    "page: flags": page("flags/", "flag0"),
    "page: tokens": page("acls/tokens", "reader"),
    "page: cluster": page("cluster", "agent-127"),
    "page: search": page("search?q=small17", "small170"),
}

ROWS = DELIVERY | XDS | CHANGES | PAGES
