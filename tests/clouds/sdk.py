"""For each environment, Tribune and boto3 must ask the same host with the same access key.

All hosts of AWS are a stand-in behind a proxy. The metadata service is a stand-in too.
"""

import contextlib
import http.server
import itertools
import json
import os
import re
import ssl
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import boto3
import botocore.config
import botocore.exceptions
import botocore.loaders
import botocore.session
from common import agent, attempt, eventually, read, require_own_network, run, serve, write

Environment = dict[str, str]

require_own_network()
# What has reached the proxy, EC2 or STS.
seen: list[str] = []
run(
    *["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "key.pem"],
    *["-out", "ca.pem", "-subj", "/CN=stand-in", "-addext", "basicConstraints=CA:FALSE"],
    *["-addext", "subjectAltName=DNS:*.eu-west-1.amazonaws.com,DNS:issuer.test"],
)
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
TLS.load_cert_chain("ca.pem", "key.pem")


def credential(name: str) -> dict[str, object]:
    secrets = dict.fromkeys(["SecretAccessKey", "Token", "SessionToken"], "secret")
    return {"Version": 1, "AccessKeyId": name, "Expiration": "2999-01-01T00:00:00Z", **secrets}


class Aws(http.server.BaseHTTPRequestHandler):
    """A proxy that answers the requests in its tunnels itself."""

    def do_CONNECT(self) -> None:
        seen.append(f"{self.path} {self.headers['Proxy-Authorization']}")
        self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
        with contextlib.suppress(OSError), TLS.wrap_socket(self.connection, True) as tunnel:
            Aws(tunnel, self.client_address, self.server)

    def do_GET(self) -> None:
        seen.append(self.path)
        self.wfile.write(b"HTTP/1.1 404 Not Found\r\n\r\n")

    def do_POST(self) -> None:
        form = self.rfile.read(int(self.headers["Content-Length"]))
        assert b"MaxResults" not in form
        if key := re.search(r"Credential=(\w+)/\d+/([\w-]+)", self.headers["Authorization"] or ""):
            seen.append(f"{self.path.rstrip('/')} {key[1]} {key[2]}")
            body = "<DescribeInstancesResponse/>"
        else:
            body = "".join(f"<{name}>{it}</{name}>" for name, it in credential("web").items())
            for name in "Credentials", "AssumeRoleWithWebIdentityResult", "Response":
                body = f"<{name}>{body}</{name}>"
        head = f"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
        self.wfile.write((head + body).encode())


def machine(request: Any) -> tuple[int, str]:
    """The first segment of the path selects the kind of metadata service."""
    kind = request.route.split("/")[1]
    if request.command == "PUT":
        time.sleep(3 if kind == "distant" else 0)
        return (403, "") if kind == "old" else (200, "token")
    if kind == "instance" and request.headers["x-aws-ec2-metadata-token"] != "token":
        return 401, ""
    return 200, "role" if request.route.endswith("/") else json.dumps(credential(kind))


server = http.server.ThreadingHTTPServer(("127.0.0.1", 3128), Aws)
threading.Thread(target=server.serve_forever, daemon=True).start()
DIRECT, MACHINE, METADATA = "http://127.0.0.1:3128", serve(machine), "EC2_METADATA_SERVICE_ENDPOINT"
os.environ |= {"HTTPS_PROXY": "http://user:p%40ss@127.0.0.1:3128"}
del os.environ["AWS_ENDPOINT_URL"]


def environment(config: str = "", credentials: str = "", **variables: str) -> Environment:
    """The variables lack their prefix, and an empty one is not set. A bar in a file ends a line."""
    folder = Path(tempfile.mkdtemp(dir=Path.cwd())) / ".aws"
    folder.mkdir()
    for name, text in ("config", config), ("credentials", credentials):
        (folder / name).write_text(text.replace("|", "\n"))
    usual = {"DEFAULT_REGION": "eu-west-1", "CA_BUNDLE": "ca.pem", METADATA: f"{MACHINE}/instance"}
    named = {f"AWS_{name}": it for name, it in (usual | variables).items() if it}
    return named | {"HOME": str(folder.parent)}


def keys(name: str) -> str:
    return f"aws_access_key_id = {name}|aws_secret_access_key = secret"


def sources() -> Iterator[tuple[str, Environment]]:
    """Each environment, with the access key that it must lead to."""
    role, jwt = "arn:aws:iam::123456789012:role/a", write("jwt", "the-jwt")
    process = f'credential_process = cat "{write("a #1", json.dumps(credential("process")))}"'
    config, shared = f"[default]|{keys('config')}", f"[default]|{keys('shared')}"
    container = {"CONTAINER_CREDENTIALS_FULL_URI": f"{MACHINE}/container"}
    yield "instance", environment()
    yield "instance", environment(credentials="[default]|region = eu-west-1")
    yield "instance", environment("[profile a]|region = eu-west-1", PROFILE="a", DEFAULT_REGION="")
    yield "instance", environment("[default]|ca_bundle = ca.pem", CA_BUNDLE="")
    yield "instance", environment("[default]|s3 =|  use_dualstack_endpoint = true")
    yield "old", environment(**{METADATA: f"{MACHINE}/old"})
    yield "distant", environment(**{METADATA: f"{MACHINE}/distant"})
    yield "container", environment("[default]|output = json", **container)
    yield "config", environment(config, **container)
    yield "process", environment(f"{config}|{process}")
    yield "shared", environment(f"{config}|{process}", shared)
    yield "b", environment(f'[profile "a b"]|{keys("b")}', shared, DEFAULT_PROFILE="a b")
    yield "shared", environment(shared, SHARED_CREDENTIALS_FILE="~/.aws/config")
    yield "web", environment("", shared, ROLE_ARN=role, WEB_IDENTITY_TOKEN_FILE=jwt)
    yield "web", environment(f"[default]|role_arn = {role}|web_identity_token_file = {jwt}")
    yield "own", environment(config, PROFILE="default", ACCESS_KEY_ID="own", SECRET_ACCESS_KEY="s")


def endpoints() -> Iterator[Environment]:
    for partition in LOADER.load_data("partitions")["partitions"]:
        region = partition["outputs"]["implicitGlobalRegion"]
        # For some isolated partitions, boto3 refuses the endpoints for both families.
        duals = ["false"] if partition["id"] in ("aws-iso-e", "aws-iso-f") else ["false", "True"]
        for fips, dual in itertools.product(["false", "True"], duals):
            config = f"[default]|use_dualstack_endpoint = {dual}"
            yield environment(config, DEFAULT_REGION=region, USE_FIPS_ENDPOINT=fips)
    profile = f"[default]|endpoint_url = {DIRECT}/profile"
    services = f"{profile}|services = s|[services s]|ec2 =|  endpoint_url = {DIRECT}/services"
    yield environment(profile)
    yield environment(services)
    yield environment(services, ENDPOINT_URL=f"{DIRECT}/all")
    yield environment(ENDPOINT_URL=f"{DIRECT}/all", ENDPOINT_URL_EC2=f"{DIRECT}/ec2")
    yield environment(profile, IGNORE_CONFIGURED_ENDPOINT_URLS="true")
    yield environment(CA_BUNDLE="") | {"NO_PROXY": "other.test"}


def failures() -> Iterator[tuple[str, Environment]]:
    """Environments in which neither sends a request, each with the cause that Tribune must name."""
    old = {METADATA: f"{MACHINE}/old"}
    yield "gives no token", environment(EC2_METADATA_V1_DISABLED="true", **old)
    yield "no such host", environment() | {"no_proxy": ".amazonaws.com"}
    yield "no file has such a profile", environment("[a]|region = eu-west-1", PROFILE="a")
    yield "its secret is missing", environment("", "[default]|aws_access_key_id = a")
    yield "exit status 1", environment("[default]|credential_process = false")
    yield "role_arn in the profile a is not", environment("[profile a]|role_arn = r", PROFILE="a")
    yield "sso_session in", environment("[default]|sso_session = s", EC2_METADATA_DISABLED="true")


def compare(variables: Environment) -> str:
    """Leaves the requests of both in `seen`, and returns the log of Tribune."""
    seen.clear()
    session = botocore.session.Session
    errors = botocore.exceptions.BotoCoreError
    with mock.patch.dict(os.environ, variables), contextlib.suppress(errors):
        (own := session()).register_component("data_loader", LOADER)
        once = botocore.config.Config(retries={"total_max_attempts": 1})
        boto3.Session(botocore_session=own).client("ec2", config=once).describe_instances()
    expected, name = seen.copy(), f"c{next(numbers)}"
    seen.clear()
    source = "-retry-join=provider=aws tag_key=a tag_value=b"
    process = agent(name, "127.0.2.1", source, "-retry-interval=1h", "-retry-max=1", env=variables)
    eventually("the lookup ends", lambda: "provider=aws: " in read(f"{name}.log"), pause=0.02)
    process.kill()
    process.wait()
    log: str = read(f"{name}.log")
    assert set(seen) == set(expected), (variables, seen, expected, log)
    assert "p%40ss" not in log
    return log


LOADER, numbers = botocore.loaders.Loader(), itertools.count()
for key, variables in sources():
    compare(variables)
    assert f" {key} eu-west-1" in seen, (variables, seen)
for variables in endpoints():
    compare(variables)
    assert seen, variables
for cause, variables in failures():
    assert cause in (log := compare(variables)) and not seen, log
print(next(numbers), "environments agree")

print("the keys of an identity provider come through the proxy")
acl = '-hcl=acl { enabled = true  tokens { initial_management = "root" } }'
agent("s", "127.0.0.1", "-dev", acl)
method = json.dumps({"JWKSURL": "https://issuer.test/keys", "JWKSCACert": read("ca.pem")})
create = [
    "acl",
    "auth-method",
    "create",
    "-token=root",
    "-type=jwt",
    "-name=m",
    f"-config={method}",
]
header = write("bearer", "eyJhbGciOiJSUzI1NiJ9.e30.c2ln")
login = ["login", "-method=m", f"-bearer-token-file={header}", "-token-sink-file=token"]
binary = os.environ["TRIBUNE_BINARY"]
eventually("it asks", lambda: [attempt(binary, *it) for it in (create, login)] and "/keys" in seen)
