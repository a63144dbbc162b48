"""Auto-join. moto stands in for EC2, STS and IAM, and checks signatures and policies."""

import itertools, logging, signal
from common import *

require_own_network()
import boto3
from moto.server import ThreadedMotoServer

logging.getLogger("werkzeug").setLevel(logging.ERROR)
ThreadedMotoServer("127.0.0.1", 5000, verbose=False).start()
MOTO, REGION = "http://127.0.0.1:5000", "eu-west-1"
ec2, iam, sts = (boto3.client(it, REGION, endpoint_url=MOTO, aws_access_key_id="a", aws_secret_access_key="b")
                 for it in ("ec2", "iam", "sts"))


def policy(**statement):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})


def user(name, action):
    iam.create_user(UserName=name)
    iam.put_user_policy(UserName=name, PolicyName="p", PolicyDocument=policy(Action=action, Resource="*"))
    key = iam.create_access_key(UserName=name)["AccessKey"]
    return key["AccessKeyId"], key["SecretAccessKey"]


def instance(ip, value):
    tags = [{"ResourceType": "instance", "Tags": [{"Key": "the role", "Value": value}]}]
    return ec2.run_instances(MinCount=1, MaxCount=1, ImageId=image, PrivateIpAddress=ip, TagSpecifications=tags)["Instances"][0]


image = "ami-12345678"
for n in range(1, 102):
    instance(f"127.0.9.{n}", "late")
instance("127.0.1.2", "late")
instance("127.0.3.3", "dc3")
for n in 1, 2, 3:
    instance(f"127.0.1.{n}", "server&co")
ec2.stop_instances(InstanceIds=[instance("127.0.1.1", "stopped")["InstanceId"]])
(key_id, secret), weak = user("reader", "ec2:DescribeInstances"), user("weak", "s3:GetObject")
role = iam.create_role(RoleName="agent", AssumeRolePolicyDocument=policy(Action="sts:AssumeRole", Principal={"AWS": "*"}))["Role"]["Arn"]
iam.put_role_policy(RoleName="agent", PolicyName="p", PolicyDocument=policy(Action="ec2:DescribeInstances", Resource="*"))
session = sts.assume_role(RoleArn=role, RoleSessionName="test")["Credentials"]
session_json = json.dumps({"AccessKeyId": session["AccessKeyId"], "SecretAccessKey": session["SecretAccessKey"], "Token": session["SessionToken"]})
identity = request(MOTO, "POST", urllib.parse.urlencode({
    "Action": "AssumeRoleWithWebIdentity", "RoleArn": role, "RoleSessionName": "test", "WebIdentityToken": "the-jwt"}).encode(),
    {"Authorization": f"AWS4-HMAC-SHA256 Credential=a/20260101/{REGION}/sts/aws4_request, SignedHeaders=host, Signature=0"})[0].decode()
request(f"{MOTO}/moto-api/reset-auth", "POST", b"0", {"Content-Type": "text/plain"})
throttled, pages = 0, []


def front(it):
    """The metadata service, the container's endpoint, STS, and an EC2 that throttles."""
    global throttled
    if it.route == "/latest/api/token":
        return (200, "imds") if it.command == "PUT" and it.headers["x-aws-ec2-metadata-token-ttl-seconds"] else (400, "")
    if path := it.route.partition("/latest/meta-data/")[2]:
        known = {"placement/region": REGION, "iam/security-credentials/": "agent", "iam/security-credentials/agent": session_json}
        return (200, known[path]) if it.headers["x-aws-ec2-metadata-token"] == "imds" else (401, "")
    if it.route == "/container":
        return (200, session_json) if it.headers["Authorization"] == "of-pod" else (401, "")
    form = dict(urllib.parse.parse_qsl(it.body.decode()))
    error = "<Response><Errors><Error><Code>{}</Code><Message>{}</Message></Error></Errors></Response>".format
    if form["Action"] == "AssumeRoleWithWebIdentity":
        is_valid = (form["WebIdentityToken"], form["RoleArn"]) == ("the-jwt", role)
        return (200, identity) if is_valid else (400, error("InvalidIdentityToken", form["WebIdentityToken"]))
    if throttled:
        throttled -= 1
        return 503, error("RequestLimitExceeded", "Request limit exceeded.")
    pages.append(form.get("NextToken"))
    try:
        return 200, request(MOTO, "POST", it.body, dict(it.headers))[0].decode()
    except urllib.error.HTTPError as refusal:
        return refusal.code, refusal.read().decode()


FRONT = serve(front)
os.environ |= {"AWS_EC2_METADATA_SERVICE_ENDPOINT": FRONT, "AWS_ENDPOINT_URL": FRONT}
AWS = 'provider=aws tag_key="the role" tag_value=server&co'
numbers = itertools.count(1)

print("an autoscaling group forms a secure cluster, and its machines share a join token")
secure_servers(f"-retry-join={AWS}")
join_token = tribune("join-token", "create", "-node=c*", "-ttl=8760h")


def try_join(source, **env):
    n = next(numbers)
    return f"c{n}", agent(f"c{n}", f"127.0.2.{n}", f"-retry-join={source}", f"-join-token={join_token}", env=env)


def joins(source, **env):
    name, process = try_join(source, **env)
    eventually(f"{name} joins by {source} {env}", lambda: f"\n{name} " in tribune("members"))
    shown = request(f"http://127.0.2.{name[1:]}:8500/v1/agent/self?token={read(f'{name}/recovery.token').strip()}")[0].decode()
    assert "provider=" in shown and secret not in shown + read(f"{name}.log")
    process.kill()


def fails(source, *texts, **env):
    name, process = try_join(source, **env)
    eventually(f"{name} logs {texts}", lambda: all(it in read(f"{name}.log") for it in texts))
    process.kill()
    secrets = secret, weak[1], "wrong-secret", "wrong-jwt", session["SecretAccessKey"], session["SessionToken"]
    assert not any(it in read(f"{name}.log") for it in secrets), read(f"{name}.log")


print("each source of credentials works alone")
alone = {"AWS_EC2_METADATA_DISABLED": "true", "AWS_REGION": REGION}
web_identity = alone | {"AWS_ROLE_ARN": role, "AWS_WEB_IDENTITY_TOKEN_FILE": write("jwt", "the-jwt\n")}
profile = f"[default]\r\naws_access_key_id = x\r\n[own]\r\naws_access_key_id = {key_id}\r\naws_secret_access_key={secret}\r\n"
joins(f"{AWS} access_key_id={key_id} secret_access_key={secret} endpoint={MOTO}", **alone)
joins(AWS, AWS_ACCESS_KEY_ID=session["AccessKeyId"], AWS_SECRET_ACCESS_KEY=session["SecretAccessKey"],
      AWS_SESSION_TOKEN=session["SessionToken"], **alone)
joins(AWS, **web_identity)
joins(AWS, AWS_PROFILE="own", AWS_SHARED_CREDENTIALS_FILE=write("credentials", profile, "utf-16"), **alone)
joins(AWS, AWS_CONTAINER_CREDENTIALS_FULL_URI=f"{FRONT}/container", AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=write("pod", "of-pod"), **alone)

print("pages and throttling")
throttled = 2
joins(AWS.replace("server&co", "late"))
assert throttled == 0 and any(pages)

print("errors name their cause")
fails(f"{AWS} access_key_id={key_id} secret_access_key=wrong-secret", "401 AuthFailure", "from the setting access_key_id")
fails(AWS, "403", "ec2:DescribeInstances", "from the variable", AWS_ACCESS_KEY_ID=weak[0], AWS_SECRET_ACCESS_KEY=weak[1])
fails(AWS, "InvalidIdentityToken", **web_identity | {"AWS_WEB_IDENTITY_TOKEN_FILE": write("other", "wrong-jwt")})
fails(AWS, "no credentials from the role of the instance", **alone)
fails(AWS, "the region is unknown", AWS_EC2_METADATA_SERVICE_ENDPOINT="http://127.0.0.1:1")
fails(AWS.replace("server&co", "stopped"), f"no running instance in {REGION} has the tag")
fails(f"{AWS} addr_type=public_v6", "none of the 3 instances")
throttled = 1000
fails(AWS, "503 RequestLimitExceeded")
throttled = 0

print("a reload does not end an agent that waits for its certificate")
name, waiting = try_join(AWS.replace("server&co", "none"))
eventually("it waits", lambda: "cannot get a certificate" in read(f"{name}.log"))
waiting.send_signal(signal.SIGHUP)
count = read(f"{name}.log").count("\n")
eventually("it tries again", lambda: count + 2 < read(f"{name}.log").count("\n"))
waiting.kill()

print("the WAN pool, with a datacenter that starts late")
other = lambda n, *flags: agent(f"w{n}", f"127.0.3.{n}", "-server", "-bootstrap", f"-datacenter=dc{n}", "-secure",
                                "-cluster-key-file=cluster.key", '-hcl=primary_datacenter = "dc1"', *flags)
other(2, f"-retry-join-wan={AWS}", f"-retry-join-wan={AWS.replace('server&co', 'dc3')}", "-retry-interval-wan=1s")
eventually("the datacenters know each other", lambda: "dc2" in tribune("catalog", "datacenters"))
other(3)
eventually("the third one is joined too", lambda: "dc3" in tribune("catalog", "datacenters"))


def pods(it):
    if it.headers["Authorization"] != "Bearer good":
        return 403, json.dumps({"message": 'pods is forbidden: User "u" cannot list resource "pods"'})
    assert (it.route, it.query["labelSelector"]) == ("/api/v1/namespaces/ns/pods", "app=a,part=b")
    ip, phase, next = ("127.0.1.3", "Running", "") if "continue" in it.query else ("127.0.9.1", "Pending", "more")
    return 200, json.dumps({"metadata": {"continue": next}, "items": [{"status": {"phase": phase, "podIP": ip}}]})


print("provider=k8s")
api, K8S = serve(pods), 'provider=k8s namespace=ns label_selector="app=a,part=b"'
joins(f"{K8S} kubeconfig={kubeconfig(api, token='good')}")
fails(K8S, 'cannot list resource', KUBECONFIG=kubeconfig(api, token="wrong-secret"))
fails(K8S, "there is no kubeconfig, and this is no pod")

print("provider=srv, with an agent as the name server")
agent("dns", "127.0.0.53", "-dev", "-dns-port=53")
service = json.dumps({"Node": "n", "Address": "127.0.1.2", "Service": {"Service": "lan", "Port": 8301}}).encode()
eventually("the name server runs", lambda: request("http://127.0.0.53:8500/v1/catalog/register", "PUT", service))
run("mount", "--bind", write("resolv.conf", "nameserver 127.0.0.53\nsearch consul\n"), "/etc/resolv.conf")
joins("provider=srv service=lan domain=service.consul")
joins("provider=srv service=lan proto=tcp domain=service")
fails("provider=srv service=other domain=service.consul.", "has no SRV record")

print("a server that advertises an address of IPv6 listens there")
ports = '-hcl=ports { server = 9300  serf_lan = 9301  serf_wan = 9302 }'
start("six", BINARY, "agent", "-node=six", "-data-dir=six", "-server", "-bootstrap", "-advertise=::1", "-client=127.0.6.1", ports)
agent("seven", "::1", "-retry-join=[::1]:9301")
eventually("its client agent writes", lambda: tribune("kv", "put", "-http-addr=[::1]:8500", "a", "b"))
