"""Servers of etcd and ZooKeeper."""

import re
import socket
import struct
from contextlib import closing

from harness.api import PORT, Connection, Json, Reply
from harness.process import Lab
from harness.server import Server

# The times are those of ZooKeeper's sample file.
ZOOKEEPER_SETTINGS = f"""\
tickTime=2000
initLimit=10
syncLimit=5
clientPort={PORT}
clientPortListenBacklog=4096
maxClientCnxns=0
admin.enableServer=false
4lw.commands.whitelist=srvr"""

OPEN_SESSION = struct.pack(">iqiqi16x?", 0, 0, 10_000, 0, 16, False)
SET_ROOT = struct.pack(">iii1si1si", 1, 5, 1, b"/", 1, b"1", -1)


class Etcd(Server):
    protocol = "etcd"

    def __init__(self, lab: Lab, host: str, hosts: list[str]) -> None:
        super().__init__(
            lab,
            host,
            f"--name={host}",
            f"--data-dir={lab.directory / host}",
            f"--listen-client-urls=http://{host}:{PORT}",
            f"--advertise-client-urls=http://{host}:{PORT}",
            f"--listen-peer-urls=http://{host}:2380",
            f"--initial-advertise-peer-urls=http://{host}:2380",
            "--initial-cluster=" + ",".join(f"{it}=http://{it}:2380" for it in hosts),
            "--log-level=error",
        )

    def post(self, path: str, body: Json, timeout: float) -> Reply:
        with closing(Connection(self.host, timeout=timeout)) as connection:
            return connection.call("POST", path, body)

    def leads(self) -> bool:
        status = self.post("/v3/maintenance/status", {}, 10)
        return status.field("leader") == status.field("header", "member_id")

    def write(self) -> bool:
        return b"revision" in self.post("/v3/kv/put", {"key": "YQ==", "value": "YQ=="}, 1).body


class ZooKeeper(Server):
    protocol = "zookeeper"

    def __init__(self, lab: Lab, host: str, hosts: list[str]) -> None:
        data, file = lab.directory / host, lab.directory / f"{host}.cfg"
        data.mkdir()
        (data / "myid").write_text(str(hosts.index(host) + 1))
        lines = [ZOOKEEPER_SETTINGS, f"dataDir={data}", f"clientPortAddress={host}"]
        if len(hosts) > 1:
            lines += [f"server.{number}={it}:2888:3888" for number, it in enumerate(hosts, 1)]
        file.write_text("\n".join(lines))
        verb = ["start-foreground"] if lab.system.path.endswith("zkServer.sh") else []
        logs = str(lab.directory)
        super().__init__(lab, host, *verb, str(file), JVMFLAGS="-Xmx2g", ZOO_LOG_DIR=logs)

    def leads(self) -> bool:
        with socket.create_connection((self.host, PORT), 10) as tcp, tcp.makefile() as replies:
            tcp.sendall(b"srvr")
            return bool(re.search("Mode: (leader|standalone)", replies.read()))

    def write(self) -> bool:
        with socket.create_connection((self.host, PORT), 1) as tcp, tcp.makefile("rb") as replies:
            for request in (OPEN_SESSION, SET_ROOT):
                tcp.sendall(len(request).to_bytes(4) + request)
                reply = replies.read(int.from_bytes(replies.read(4)))
        error_code = reply[12:16]
        return error_code == bytes(4)
