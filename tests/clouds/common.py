"""Processes, waiting and stand-ins for the tests in Python. They use only the standard library."""

import atexit, http.server, json, os, socket, struct, subprocess, sys, tempfile, threading, time
import urllib.error, urllib.parse, urllib.request

BINARY = os.environ["TRIBUNE_BINARY"]
os.chdir(tempfile.mkdtemp())
atexit.register(subprocess.run, ["rm", "-rf", os.getcwd()])
processes = []
atexit.register(lambda: [it.kill() for it in processes])


def require_own_network():
    """Code for clouds has default addresses, so it may run only where none of them can be reached."""
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "run this under `unshare --net --mount`"
    run("ip", "link", "set", "lo", "up")
    for name in list(os.environ):
        if name.startswith(("AWS_", "CONSUL_", "KUBE")) or name.upper().endswith("_PROXY"):
            del os.environ[name]
    os.environ["HOME"] = os.getcwd()
    nowhere = serve(lambda _: (404, ""))
    os.environ |= {"AWS_EC2_METADATA_SERVICE_ENDPOINT": nowhere, "AWS_ENDPOINT_URL": nowhere}


def attempt(*command, env={}, input=None):
    result = subprocess.run(command, env=os.environ | env, input=input, text=True, timeout=400,
                            stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    return result.returncode, result.stdout.strip()


def run(*command, **options):
    code, output = attempt(*command, **options)
    assert code == 0, f"{command}: {output}"
    return output


def tribune(*arguments):
    return run(BINARY, *arguments)


def start(name, *command, env={}):
    """Starts a process whose output goes to NAME.log."""
    processes.append(subprocess.Popen(command, env=os.environ | env, stdout=open(f"{name}.log", "a"), stderr=subprocess.STDOUT))
    return processes[-1]


def agent(name, ip, *arguments, env={}):
    return start(name, BINARY, "agent", f"-node={name}", f"-data-dir={name}", f"-bind={ip}", f"-client={ip}",
                 "-retry-interval=1s", *arguments, env=env)


def read(path):
    with open(path) as file:
        return file.read()


def write(path, text, encoding="utf-8"):
    with open(path, "w", encoding=encoding, newline="") as file:
        file.write(text)
    return os.path.abspath(path)


def eventually(what, condition, seconds=60, pause=0.1):
    deadline, error = time.time() + seconds, None
    while time.time() < deadline:
        try:
            if result := condition():
                return result
        except (AssertionError, OSError) as it:
            error = it
        time.sleep(pause)
    subprocess.run("tail -n 8 *.log", shell=True, stdout=sys.stderr)
    raise AssertionError(f"not in time: {what} ({error})")


def request(url, method="GET", body=None, headers={}, context=None):
    """Returns the body and the headers of a response with a status of success."""
    with urllib.request.urlopen(urllib.request.Request(url, body, headers, method=method), timeout=40, context=context) as it:
        return it.read(), it.headers


def resolve(server, name):
    """The IPv4 addresses of a name, over TCP. Fails unless the answer is definite."""
    question = b"\0\1\1\0\0\1" + bytes(6) + b"".join(bytes([len(it)]) + it.encode() for it in name.split(".")) + b"\0\0\1\0\1"
    with socket.create_connection(server, 10) as connection, connection.makefile("rb") as file:
        connection.sendall(struct.pack(">H", len(question)) + question)
        answer = file.read(*struct.unpack(">H", file.read(2)))
    assert answer[3] & 15 in (0, 3), f"{name}: response code {answer[3] & 15}"
    count, = struct.unpack(">H", answer[6:8])
    return {socket.inet_ntoa(answer[len(question) + 16 * n + 12:][:4]) for n in range(count)}


def resident_peak_mib(pid):
    return int(read(f"/proc/{pid}/status").split("VmHWM:")[1].split()[0]) / 1024


def serve(answer, port=0):
    """Starts an HTTP server. `answer` gets a request, and returns a status, an iterable of texts, and any headers."""
    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_GET(self):
            self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            self.route, _, query = self.path.partition("?")
            self.query = dict(urllib.parse.parse_qsl(query))
            status, parts, *headers = answer(self)
            self.send_response(status)
            for header in headers:
                self.send_header(*header)
            self.send_header("Transfer-Encoding", "chunked")
            self.end_headers()
            try:
                for part in filter(None, [parts] if isinstance(parts, str) else parts):
                    self.wfile.write(b"%x\r\n%s\r\n" % (len(part.encode()), part.encode()))
                self.wfile.write(b"0\r\n\r\n")
            except OSError:
                self.close_connection = True

        do_POST = do_PUT = do_GET

        def log_message(self, *_):
            pass

    server = http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"


def kubeconfig(url, **user):
    return write("kubeconfig", json.dumps({
        "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": url}}], "users": [{"name": "u", "user": user}]}))


def secure_servers(*arguments, env={}):
    """Starts s1 to s3 at 127.0.1.1 to 127.0.1.3, or starts them again. Commands then go to s1, with the management token."""
    key = os.path.abspath("cluster.key")
    if not os.path.exists(key):
        write(key, tribune("keygen"))
    servers = [agent(f"s{n}", f"127.0.1.{n}", "-server", "-bootstrap-expect=3", "-secure", f"-cluster-key-file={key}",
                     "-hcl=performance { raft_multiplier = 1 }", *arguments, env=env) for n in (1, 2, 3)]
    os.environ["CONSUL_HTTP_ADDR"] = "127.0.1.1:8500"
    os.environ["CONSUL_HTTP_TOKEN"] = eventually("there is a token", lambda: read("s1/management.token").strip())
    eventually("the servers have a leader", lambda: tribune("kv", "put", "a", "b"))
    return servers


def new_token(*arguments):
    return json.loads(tribune("acl", "token", "create", "-format=json", *arguments))["SecretID"]
