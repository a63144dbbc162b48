"""The Python side of openfeature.rs. The argument names the function to run."""

import itertools
import json
import logging
import os
import sys

import requests
from openfeature import api
from openfeature.contrib.provider.ofrep import OFREPProvider
from openfeature.contrib.tools.flagd.core import FlagdCore
from openfeature.evaluation_context import EvaluationContext

AGENT = "http://" + os.environ["CONSUL_HTTP_ADDR"]
BEARER = {"Authorization": "Bearer " + os.environ["READER"]}
HTTP = requests.Session()
A, B = {"var": "a"}, {"var": "b"}


def put(key, value):
    data = value if isinstance(value, str) else json.dumps(value)
    headers = {"X-Consul-Token": os.environ["WRITER"]}
    HTTP.put(f"{AGENT}/v1/kv/flags/{key}", data.encode(), headers=headers).raise_for_status()


def client(path, headers):
    api.set_provider_and_wait(OFREPProvider(AGENT + path, headers_factory=lambda: headers))
    return api.get_client()


def flag(rule, variants=("true", "false"), **more):
    variants = {name: name for name in (*variants, "none")}
    return {"state": "ENABLED", "variants": variants, "defaultVariant": "none", "targeting": rule, **more}


def expect(details, value, reason, error=None):
    found = (details.value, type(details.value), details.reason, details.error_code)
    assert found == (value, type(value), reason, error), details


def provider():
    flags = client("", BEARER)
    for get, text, value, default in [
        (flags.get_boolean_details, "true", True, False),
        (flags.get_string_details, "\ufeffblue\r\n", "blue", ""),
        (flags.get_integer_details, "9007199254740993", 9007199254740993, 0),
        (flags.get_float_details, "2.0", 2.0, 0.5),
        (flags.get_object_details, '{"a": [1, null]}', {"a": [1, None]}, {}),
        (flags.get_object_details, '["a"]', ["a"], []),
    ]:
        put("constant", text)
        expect(get("constant", default), value, "STATIC")

    def text(name, *context):
        return flags.get_string_details(name, "own", EvaluationContext(*context))

    put("rule", flag({"var": "staff"}, metadata={"owner": "web"}))
    put("split", flag({"fractional": [["true", 1], ["false", 0]]}))
    put("off", flag({}, state="DISABLED"))
    put("open", flag({}, defaultVariant=None))
    put("broken", '{"state": "ENABLED",')
    matched = text("rule", "a", {"staff": True})
    expect(matched, "true", "TARGETING_MATCH")
    assert (matched.variant, matched.flag_metadata) == ("true", {"owner": "web"}), matched
    expect(text("rule"), "none", "DEFAULT")
    expect(text("split", "a"), "true", "SPLIT")
    expect(text("off"), "own", "DISABLED")
    expect(text("open"), "own", "DEFAULT")
    expect(text("absent"), "own", "ERROR", "FLAG_NOT_FOUND")
    expect(text("broken"), "own", "ERROR", "PARSE_ERROR")
    expect(text("constant"), "own", "ERROR", "TYPE_MISMATCH")
    expect(text("rule", "a", {"staff": "other"}), "own", "ERROR", "GENERAL")
    expect(text("rule", "a", {"long": "a" * 20_000}), "own", "ERROR", "INVALID_CONTEXT")

    put("shop/acme/rule", "of the set")
    flags = client("/v1/flags/shop/acme", {"X-API-Key": os.environ["READER"]})
    expect(text("rule"), "of the set", "STATIC")
    flags = client("", {})
    expect(text("rule"), "own", "ERROR", "GENERAL")


def is_known_difference(rule, context):
    """Whether `==` of flagd for Python departs from JavaScript here, as docs/flags.md says."""
    operands = [context.get("a"), context.get("b")]
    is_equality = rule in ({"==": [A, B]}, {"!=": [A, B]})
    return is_equality and 0 in operands and (None in operands or "" in operands)


def compare(name, flags, contexts):
    """Evaluates a set for each context, here and with flagd. Returns the variants that have occurred."""
    for key, definition in flags.items():
        put(f"{name}/{key}", definition)
    flagd, seen, differences = FlagdCore(), set(), []
    flagd.set_flags(json.dumps({"flags": flags}))
    url = f"{AGENT}/v1/flags/{name}/ofrep/v1/evaluate/flags"
    for context in contexts:
        results = HTTP.post(url, json={"context": context}, headers=BEARER).json()["flags"]
        assert len(results) == len(flags), results
        for own in results:
            other = EvaluationContext(context.get("targetingKey"), context)
            wanted = flagd.resolve_string_value(own["key"], "", other).value
            seen.add(wanted)
            rule = flags[own["key"]]["targeting"]
            if is_known_difference(rule, context):
                wanted = {"true": "false", "false": "true"}[wanted]
            if own.get("value") != wanted:
                differences.append(f"{rule} for {context}: {own}, not {wanted}")
    assert not differences, f"{len(differences)} differences:\n" + "\n".join(differences[:40])
    return seen


def pairs(name, rules, values):
    """Compares rules over the attributes `a` and `b`, for all pairs of values."""
    flags = {f"r{n}": flag(rule) for n, rule in enumerate(rules)}
    contexts = [{"a": a, "b": b} for a, b in itertools.product(values, values)]
    assert compare(name, flags, contexts) >= {"true", "false"}


def flagd():
    a, b = A, B
    names, thirds = ("x", "y", "z"), [["x", 1], ["y", 30], ["z", 969]]
    splits = {
        "half": flag({"fractional": [["x", 50], ["y", 50]]}, names),
        "thirds": flag({"fractional": thirds}, names),
        "joined": flag({"fractional": [{"cat": [{"var": "$flagd.flagKey"}, a]}, ["x"], ["y"]]}, names),
    }
    users = [{"targetingKey": f"user-{n}", "a": f"ü{n}@example.com"} for n in range(10_000)]
    assert compare("users", splits, users) == set(names)

    buckets = [str(n) for n in range(100)]
    subjects = [None, True, "", "a" * 300, 2**64 - 1, -(2**63), 1e300, {"bb": [1.0], "c": None, "a": 2}]
    numbers = [sign * n * 2.0**power for sign in (1, -1) for n in (1, 2047, 2049) for power in range(-26, 34)]
    # Tribune can round the last bit of a fraction with more than 15 digits.
    subjects += [float(f"{it:.15g}") for it in numbers]
    by_subject = {"any": flag({"fractional": [a, *([it] for it in buckets)]}, buckets)}
    assert len(compare("subjects", by_subject, [{"a": it} for it in subjects])) > 50

    numbers = [0, 1, 2, 7, 2.5, 100, "7", "10"]
    ordered = [{it: [a, b]} for it in ("<", "<=", ">", ">=")] + [{it: [1, a, b]} for it in ("<", "<=")]
    calculated = [{"<": [{it: [a, b]}, 5]} for it in ("+", "-", "*", "min", "max")]
    calculated += [{"==": [{it: [a, {"+": [b, 1]}]}, 1]} for it in ("/", "%")] + [{"<": [{"-": a}, -1]}]
    pairs("numbers", ordered + calculated, numbers)

    general = [{it: [a, b]} for it in ("==", "!=", "===", "!==", "in", "starts_with", "ends_with")]
    general += [{"!": [a]}, {"!!": [{"and": [a, b]}]}, {"!!": [{"or": [a, b]}]}]
    general += [{"if": [a, True, b, False]}, {"!": [{"missing": ["a", "b"]}]}]
    general += [{"!": [{"missing_some": [1, ["a", "b"]]}]}, {"in": [7, {"merge": [a, b]}]}]
    general += [{"==": [{"var": ["a", b]}, "7"]}, {"in": ["a7", {"cat": [a, b]}]}]
    pairs("general", general, [None, 0, 7, 7.0, 2.5, "", "7", "ab", "ba", "aba"])
    pairs("lists", [{"in": [a, b]}, {"!!": [a]}, {"==": [{"var": "a.1"}, b]}], [7, "a", [], ["a", 7]])
    pairs("booleans", [{"==": [a, b]}, {"<": [a, b]}, {"!": [a]}], [None, True, False, 0, 1, 2])
    pairs("parts", [{"==": [{"substr": ["äbcd", a, b]}, it]} for it in ("", "bc", "äbcd")], range(-5, 6))

    versions = [None, 1, 1.2, "", "1.2", "v1.2.0", "V2", "1.2.3", "1.10.0", "01.2.3", "1.2.3.4", "1.2.3+b.01"]
    versions += ["1.2.3-" + it for it in ("", "1", "01", "rc", "rc.9", "rc.10", "rc.a", "rc-1+b", "a..b")]
    relations = ("=", "!=", "<", "<=", ">", ">=", "^", "~")
    pairs("versions", [{"sem_ver": [a, it, b]} for it in relations], versions)


logging.disable()
{"provider": provider, "flagd": flagd}[sys.argv[1]]()
print("passed")
