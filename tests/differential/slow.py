"""Sequences in which timers run. They share the agents, so all their names have the seed.

Requests are sent on ticks, and each timer ends at least a second away from those.
"""

import random

from .step import Json, Step

TICK = 4

# Consul deregisters a service 60 to 90 seconds after its check has turned critical.
LONG_TICK = 50

# Agents compare their services with the catalog every one to two minutes.
SYNC_MAX = 135


def wait(second: int) -> Step:
    return Step("WAIT", str(second))


def registration(name: str, agent: str = "client", **fields: Json) -> Step:
    return Step("PUT", "/v1/agent/service/register", {"Name": name} | fields, agent=agent)


def readings(name: str) -> list[Step]:
    return [Step("GET", f"/v1/health/service/{name}"), Step("DNS", f"SRV {name}.service.consul")]


def heartbeats(rng: random.Random, name: str) -> list[Step]:
    """A program registers again, reports, and falls silent."""
    steps = []
    for tick in range(15):
        check = {"TTL": rng.choice(["6s", "6s", "10s"]), "Status": "passing"}
        register = registration(name, Port=rng.choice([80, 80, 81]), Check=check)
        report = Step("PUT", f"/v1/agent/check/{rng.choice(['pass', 'warn'])}/service:{name}")
        steps += [wait(tick * TICK), *readings(name), *rng.choice([[register], [report], []])]
    return steps


def deregistration(rng: random.Random, name: str) -> list[Step]:
    """A critical service is registered again, recovers, or is removed by its timer."""
    check = {"TTL": "1h", "DeregisterCriticalServiceAfter": "1m"}
    steps = [registration(name, Check=check)]
    for tick in range(1, 5):
        register = registration(
            name, Port=rng.choice([0, 81]), Check=check | rng.choice([{}, {"Notes": "new"}])
        )
        report = Step("PUT", f"/v1/agent/check/{rng.choice(['pass', 'fail'])}/service:{name}")
        steps += [
            wait(tick * LONG_TICK),
            *readings(name),
            *rng.choice([[register], [register], [report], []]),
        ]
    return steps


def locks(rng: random.Random, name: str) -> list[Step]:
    """Sessions end six seconds after their last renewal, and their locks are delayed for five."""
    path = f"/v1/kv/{name}"
    steps = []
    for tick in range(15):
        session = f"@s{rng.randint(max(tick - 2, 0), tick)}@"
        body = {"TTL": "3s", "LockDelay": "5s", "Behavior": rng.choice(["release", "delete"])}
        steps += [
            wait(tick * TICK),
            Step("GET", path),
            Step("PUT", "/v1/session/create", body, label=f"s{tick}"),
        ]
        steps.append(
            Step("PUT", f"/v1/session/{rng.choice(['renew', 'renew', 'destroy'])}/{session}")
        )
        steps.append(
            Step("PUT", f"{path}?{rng.choice(['acquire', 'acquire', 'release'])}={session}", "x")
        )
    return steps


def blocking_queries(rng: random.Random, name: str) -> list[Step]:
    """Each query returns after each change of its answer."""
    paths = [
        f"health/service/{name}",
        f"health/service/{name}?passing",
        f"catalog/service/{name}?tag=a",
    ]
    paths += [
        f"health/checks/{name}",
        f"catalog/node/{name}",
        f"health/node/{name}",
        f"session/node/{name}",
    ]
    paths += [f"kv/{name}/a", f"kv/{name}/?recurse", f"kv/{name}/?keys"]
    steps = []
    for tick in range(15):
        node = {"Node": name, "Address": rng.choice(["10.0.0.1", "10.0.0.2"])}
        service = {"Service": name, "Tags": [rng.choice("ab")]}
        check = {
            "Name": "c",
            "Status": rng.choice(["passing", "critical"]),
            "ServiceID": rng.choice(["", name]),
        }
        writes = [
            Step("PUT", "/v1/catalog/register", node | {"Service": service, "Check": check}),
            Step("PUT", "/v1/catalog/register", node | {"Service": service, "Check": check}),
            Step(
                "PUT",
                "/v1/catalog/deregister",
                {"Node": name} | rng.choice([{}, {"ServiceID": name}]),
            ),
            Step("PUT", "/v1/session/create", {"Node": name, "NodeChecks": []}, label=f"s{tick}"),
            Step("PUT", f"/v1/kv/{name}/{rng.choice('ab')}", str(tick)),
            Step("DELETE", f"/v1/kv/{name}/{rng.choice(['a', '?recurse'])}"),
        ]
        watched = [f"/v1/{it}" for it in rng.sample(paths, 3)]
        steps += [wait(tick * TICK), *(Step("WATCH", it) for it in watched), rng.choice(writes)]
        steps += [Step("WOKEN", it) for it in watched]
    return steps


def anti_entropy(rng: random.Random, name: str) -> list[Step]:
    """Clients change the rows of an agent in the catalog, and the agent corrects that."""
    check = {"TTL": "1h", "Status": "passing"}
    steps = [
        registration(name, Tags=["own"], EnableTagOverride=rng.random() < 0.5, Check=check),
        wait(TICK),
    ]
    node = {"Node": "client", "SkipNodeUpdate": True}
    changes: list[tuple[str, Json]] = [
        ("register", node | {"Service": {"Service": name, "Tags": ["other"], "Port": 9}}),
        ("register", node | {"Service": {"Service": name, "ID": f"{name}-foreign"}}),
        (
            "register",
            node | {"Check": {"Name": f"service:{name}", "ServiceID": name, "Status": "critical"}},
        ),
        ("deregister", {"Node": "client", "CheckID": f"service:{name}"}),
    ]
    steps += [Step("PUT", f"/v1/catalog/{verb}", body) for verb, body in rng.sample(changes, 2)]
    return [*steps, wait(TICK + SYNC_MAX), *readings(name)]


def departure(rng: random.Random, name: str) -> list[Step]:
    """A client agent with a service and locks leaves, or is killed and removed."""
    steps = [Step("START", name), registration(name, agent=name)]
    sessions: list[dict[str, Json]] = [{}, {"Checks": []}]
    for number, fields in enumerate(sessions):
        body = fields | {"Behavior": rng.choice(["release", "delete"])}
        steps.append(Step("PUT", "/v1/session/create", body, label=f"s{number}", agent=name))
        steps.append(Step("PUT", f"/v1/kv/{name}/{number}?acquire=@s{number}@", "x", agent=name))
    state = [
        *readings(name),
        Step("GET", f"/v1/kv/{name}/?recurse"),
        Step("GET", f"/v1/session/node/{name}"),
    ]
    steps += state
    if rng.random() < 0.5:
        steps.append(Step("PUT", "/v1/agent/leave", agent=name))
    else:
        removal = Step("PUT", f"/v1/agent/force-leave/{name}{rng.choice(['', '?prune'])}")
        steps += [Step("KILL", name), wait(120), *state, removal]
    return [*steps, wait(150), *state]


KINDS = [heartbeats, deregistration, locks, blocking_queries, anti_entropy] * 3 + [departure]


def sequence(seed: int) -> list[Step]:
    return KINDS[seed % len(KINDS)](random.Random(seed), f"slow-{seed}")
