//! Certificates as `openssl` makes them, for agents, for clients and for the servers that checks ask.

use std::fs;
use std::io::{Read as _, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, binary, eventually, scratch};
use tribune_tests::child::clean_command;
use tribune_tests::ports::Ports;

use crate::tls::text;

/// A directory with the authority `ca`. Each certificate `NAME.pem` has the key `NAME.key`.
pub(crate) struct Pki(PathBuf);

/// A running `openssl s_server`, which sends its input to its client and prints what it receives.
struct Server(Child, u16, #[expect(dead_code, reason = "reserves the port")] Ports);

const NAMES: &str = "subjectAltName=DNS:server.dc1.consul,IP:127.0.0.1";
const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// Certificates that Consul accepts: their extensions besides [`NAMES`], and the reason for refusing them.
const UNUSUAL: [(&str, Option<&str>, Option<&str>); 4] = [
    ("old", None, Some("has X.509 version 1")),
    ("policy", Some("certificatePolicies=critical,1.2.3.4"), Some("has a critical extension")),
    ("authority", Some("basicConstraints=CA:TRUE"), Some("is that of an authority (CA:TRUE)")),
    ("any", Some("extendedKeyUsage=anyExtendedKeyUsage"), None),
];

impl Pki {
    pub(crate) fn new() -> Self {
        let this = Self(scratch());
        this.self_signed("ca", NEW_KEY);
        this
    }

    fn unusual() -> Self {
        let this = Self::new();
        for (name, extension, _) in UNUSUAL {
            this.issue(name, &extension.map(|it| format!("{NAMES}\n{it}")).unwrap_or_default());
        }
        this
    }

    fn self_signed(&self, name: &str, key: &str) {
        self.openssl(&format!(
            "req -x509 {key} -subj /CN={name} -addext {NAMES} -keyout {name}.key -out {name}.pem"
        ));
    }

    fn issue(&self, name: &str, extensions: &str) {
        fs::write(self.0.join("extensions"), extensions).unwrap();
        self.openssl(&format!("req {NEW_KEY} -subj /CN={name} -keyout {name}.key -out request"));
        let sign = format!("x509 -req -in request -CA ca.pem -CAkey ca.key -out {name}.pem");
        if !extensions.is_empty() {
            self.openssl(&format!("{sign} -extfile extensions"));
        } else if !self.run("openssl", &format!("{sign} -x509v1")).status.success() {
            // OpenSSL 3.0 has no flag for version 1, and writes it by default.
            self.openssl(&sign);
        }
    }

    fn command(&self, program: impl AsRef<std::ffi::OsStr>, line: &str) -> Command {
        let mut command = clean_command(program);
        command.args(line.split_whitespace()).current_dir(&self.0);
        command
    }

    fn run(&self, program: impl AsRef<std::ffi::OsStr>, line: &str) -> Output {
        self.command(program, line).output().unwrap()
    }

    pub(crate) fn openssl(&self, line: &str) -> Vec<u8> {
        let output = self.run("openssl", line);
        assert!(output.status.success(), "{line}: {}", text(output));
        output.stdout
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// The settings of an agent that trusts `ca` and presents `own`.
    fn settings(&self, ca: &str, own: &str) -> String {
        let [ca, cert, key] = [format!("{ca}.pem"), format!("{own}.pem"), format!("{own}.key")]
            .map(|it| self.file(&it));
        format!(
            "ca_file = {ca:?} cert_file = {cert:?} key_file = {key:?} verify_incoming = true \
             verify_server_hostname = true"
        )
    }

    fn serve(&self, name: &str, options: &str) -> Server {
        let ports = Ports::reserve();
        let port = ports.list()[0];
        let line =
            format!("s_server -accept 127.0.0.1:{port} -cert {name}.pem -key {name}.key {options}");
        let mut command = self.command("openssl", &line);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        Server(command.spawn().unwrap(), port, ports)
    }
}

impl Drop for Pki {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.0);
    }
}

impl Server {
    /// Registers a check of this server, whose name is the port.
    fn register(&self, agent: &Agent, skips_verify: bool) {
        let check = json!({ "Name": self.1.to_string(), "HTTP": format!("https://127.0.0.1:{}/", self.1),
            "Interval": "1s", "TLSSkipVerify": skips_verify });
        assert_eq!(agent.put("/v1/agent/check/register", check.to_string()).status, 200);
    }

    /// Waits until the check has reached the server, and returns its status and its output.
    fn outcome(&self, agent: &Agent) -> String {
        let mut outcome = String::new();
        eventually("the check has a result", || {
            let checks: Value = agent.get("/v1/agent/checks").text().parse().unwrap();
            let [status, output] =
                ["Status", "Output"].map(|it| checks[self.1.to_string()][it].as_str().unwrap());
            outcome = format!("{status}: {output}");
            !output.is_empty() && !output.contains("connection refused")
        });
        outcome
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
#[ignore = "needs openssl: use .ci/run processes"]
fn the_flaw_of_an_own_certificate_is_named_before_a_peer_meets_it() {
    let pki = Pki::unusual();
    pki.issue("wildcard", "subjectAltName=DNS:*.dc1.consul");
    pki.issue("server", &format!("{NAMES}\nextendedKeyUsage=serverAuth"));
    pki.self_signed("stranger", NEW_KEY);
    let others = [
        ("wildcard", None, Some("lacks the name server.dc1.consul")),
        ("server", None, Some("has an extendedKeyUsage that excludes")),
        ("stranger", None, Some("is signed by no authority in ca_file")),
    ];
    for (name, _, flaw) in UNUSUAL.into_iter().chain(others) {
        let is_fatal = ["old", "policy"].contains(&name);
        let names = |said: &str| match flaw {
            Some(flaw) => said.contains(&format!("{name}.pem: the certificate {flaw}")),
            None => !said.contains("the certificate"),
        };
        let settings = pki.settings("ca", name);
        let rest = r#" server = true data_dir = "data" bind_addr = "127.0.0.1""#;
        fs::write(pki.file("a.hcl"), settings.clone() + rest).unwrap();
        for command in ["validate a.hcl", "config migrate a.hcl"] {
            let output = pki.run(binary(), command);
            assert!(
                output.status.success() != is_fatal && names(&text(output.clone())),
                "{output:?}"
            );
        }
        let mut agent = Agent::prepare(&["-dev", "-hcl", &settings]);
        agent.spawn();
        if is_fatal {
            assert_eq!(agent.wait(), Some(1));
        } else {
            agent.wait_until_ready();
        }
        eventually(name, || names(&agent.log()));
    }
}

#[test]
#[ignore = "needs openssl: use .ci/run processes"]
fn agents_and_clients_can_share_one_self_signed_certificate() {
    let (pki, ports) = (Pki::new(), Ports::reserve());
    let (settings, port) = (pki.settings("ca", "ca"), ports.list()[0]);
    let server = Agent::start(&["-dev", "-hcl", &settings, &format!("-https-port={port}")]);
    let join = format!("-retry-join={}", server.lan);
    let client = Agent::start_as("c1", &["-bind=127.0.0.1", &join, "-hcl", &settings]);
    assert_eq!(client.put("/v1/kv/a", "1").status, 200);
    let get = |own: &str| {
        let flags = format!("-ca-file=ca.pem -client-cert={own}.pem -client-key={own}.key");
        text(pki.run(binary(), &format!("kv get -http-addr=https://127.0.0.1:{port} {flags} a")))
    };
    assert_eq!(get("ca"), "1\n");
    // The same name does not make another certificate trusted.
    pki.openssl(&format!("req -x509 {NEW_KEY} -subj /CN=ca -keyout twin.key -out twin.pem"));
    assert!(get("twin").starts_with("Error"), "{}", get("twin"));
}

#[test]
#[ignore = "needs curl and openssl: use .ci/run processes"]
fn an_https_client_learns_the_authorities_and_the_log_says_why_it_is_refused() {
    let (pki, ports) = (Pki::unusual(), Ports::reserve());
    let port = ports.list()[0];
    for (name, _, flaw) in UNUSUAL {
        // The log has only the first refusal of an address.
        let agent = Agent::start(&[
            "-dev",
            "-hcl",
            &pki.settings("ca", "ca"),
            &format!("-https-port={port}"),
        ]);
        let flags = format!("--cacert ca.pem --cert {name}.pem --key {name}.key --http1.0");
        let output =
            pki.run("curl", &format!("-sS {flags} https://127.0.0.1:{port}/v1/kv/__ready"));
        assert_eq!(output.status.success(), flaw.is_none(), "{name}: {output:?}");
        if let Some(flaw) = flaw {
            eventually(flaw, || agent.log().contains(&format!("failed: the certificate {flaw}")));
        } else {
            let handshake =
                text(pki.run("openssl", &format!("s_client -connect 127.0.0.1:{port}")));
            let names = "Acceptable client certificate CA names\nCN=ca\n";
            assert!(handshake.replace(" = ", "=").contains(names), "{handshake}");
        }
    }
}

#[test]
#[ignore = "needs openssl: use .ci/run processes"]
fn a_command_presents_a_certificate_that_only_other_programs_accept() {
    let pki = Pki::unusual();
    let mut server = pki.serve("any", "-quiet -CAfile ca.pem -Verify 1 -verify_return_error");
    let answer = b"HTTP/1.1 500 Oh\r\nContent-Length: 7\r\n\r\nreached";
    let (mut input, mut output) = (server.0.stdin.take().unwrap(), server.0.stdout.take().unwrap());
    std::thread::spawn(move || {
        output.read_exact(&mut [0]).unwrap();
        input.write_all(answer).unwrap();
        _ = output.read_to_end(&mut Vec::new());
    });
    let flags = "-ca-file=ca.pem -client-cert=old.pem -client-key=old.key";
    let line = format!("kv get -http-addr=https://127.0.0.1:{} {flags} a", server.1);
    let mut said = String::new();
    eventually("the server listens", || {
        said = text(pki.run(binary(), &line));
        !said.contains("connection refused")
    });
    assert!(said.contains("reached"), "{said}");
}

#[test]
#[ignore = "needs openssl: use .ci/run processes"]
fn a_check_says_which_certificates_and_ciphers_it_lacks() {
    let pki = Pki::unusual();
    pki.self_signed("rsa", "-newkey rsa:2048 -nodes");
    pki.self_signed("p521", &NEW_KEY.replace("256", "521"));
    let trust = format!("ca_file = {:?} enable_agent_tls_for_checks = true", pki.file("ca.pem"));
    let agent = Agent::start(&["-dev", "-hcl", &trust]);
    let (passing, obsolete) = ("passing: HTTP GET", "offers only what Tribune lacks");
    let mut cases = vec![
        ("any", "-tls1_2 -cipher ECDHE-ECDSA-AES128-SHA", true, obsolete),
        ("rsa", "-tls1_2 -cipher AES128-GCM-SHA256", true, obsolete),
        ("rsa", "-tls1_1 -cipher DEFAULT:@SECLEVEL=0", true, obsolete),
        ("p521", "-tls1_2", true, obsolete),
        ("p521", "", true, passing),
        ("rsa", "", false, "unknown authority"),
        ("ca", "", false, passing),
    ];
    for (name, _, flaw) in UNUSUAL {
        cases.extend([(name, "", false, flaw.unwrap_or(passing)), (name, "", true, passing)]);
    }
    let servers: Vec<_> =
        cases.iter().map(|it| pki.serve(it.0, &format!("-www {}", it.1))).collect();
    servers.iter().zip(&cases).for_each(|(server, case)| server.register(&agent, case.2));
    for (server, case) in servers.iter().zip(&cases) {
        let outcome = server.outcome(&agent);
        assert!(outcome.contains(case.3), "{case:?}: {outcome}");
    }
}

#[test]
#[ignore = "needs openssl: use .ci/run processes"]
fn a_check_uses_http_2_with_a_server_that_offers_nothing_else() {
    let (pki, agent) = (Pki::new(), Agent::dev());
    let mut server = pki.serve("ca", "-quiet -alpn h2");
    server.register(&agent, true);
    let mut read = |len| {
        let mut bytes = vec![0; len];
        server.0.stdout.as_mut().unwrap().read_exact(&mut bytes).unwrap();
        bytes
    };
    assert_eq!(read(24), b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
    // Skip to the frame HEADERS (RFC 9113, section 4.1).
    while let [0, 0, len, kind, ..] = read(9)[..]
        && kind != 1
    {
        read(len.into());
    }
    let settings = b"\0\0\0\x04\0\0\0\0\0";
    let (status_200, data) = (b"\0\0\x01\x01\x04\0\0\0\x01\x88", b"\0\0\x02\0\x01\0\0\0\x01up");
    server
        .0
        .stdin
        .as_mut()
        .unwrap()
        .write_all(&[&settings[..], status_200, data].concat())
        .unwrap();
    let want = format!("passing: HTTP GET https://127.0.0.1:{}/: 200 OK Output: up", server.1);
    assert_eq!(server.outcome(&agent), want);
}
