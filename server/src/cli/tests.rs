//! Tests of commands against a mock agent. The expected output is that of the original.

mod acl;
mod operator;
mod pool;
mod watch;

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::ExitCode;
use std::thread::{self, JoinHandle};

use super::dispatch;
use super::terminal::Terminal;

/// The result of a command: exit code, standard output, and standard error without the final hint, which the process
/// tests compare.
#[derive(Debug, PartialEq)]
struct Outcome {
    code: ExitCode,
    out: String,
    err: String,
}

/// A mock agent with prepared responses to the requests that it expects.
struct Agent {
    address: String,
    thread: JoinHandle<()>,
}

impl Agent {
    /// Answers one request per element of `answers`, in order. An element consists of the expected request
    /// line and body, the status, and the body of the response. The index of a response is 7, unless the
    /// body starts with another one, as in `@8 `.
    fn new(answers: &'static [(&'static str, u16, &'static str)]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let thread = thread::spawn(move || {
            for (want, status, body) in answers {
                let (mut stream, _) = listener.accept().unwrap();
                let mut reader = BufReader::new(stream.try_clone().unwrap());
                let mut line = String::new();
                reader.read_line(&mut line).unwrap();
                let mut len = 0;
                let mut header = String::new();
                while 2 < reader.read_line(&mut header).unwrap() {
                    let lower = header.to_lowercase();
                    if let Some(value) = lower.strip_prefix("content-length:") {
                        len = value.trim().parse().unwrap();
                    }
                    header.clear();
                }
                let mut data = vec![0; len];
                reader.read_exact(&mut data).unwrap();
                let got = format!("{} {}", line.trim(), String::from_utf8(data).unwrap());
                assert_eq!(got.replace(" HTTP/1.1", "").trim_end(), *want);
                let (index, body) =
                    body.strip_prefix('@').and_then(|it| it.split_once(' ')).unwrap_or(("7", body));
                let head = format!("HTTP/1.1 {status} x\r\nContent-Length: {}\r\n", body.len());
                write!(stream, "{head}X-Consul-Index: {index}\r\n\r\n{body}").unwrap();
            }
        });
        Self { address, thread }
    }

    /// Runs a command against this agent. Panics if an expected request was missing.
    fn run(self, args: &[&str]) -> Outcome {
        self.run_with(args, "")
    }

    /// Runs a command with `input` as its standard input.
    fn run_with(self, args: &[&str], input: &str) -> Outcome {
        let outcome = run_at(&self.address, args, input);
        // Unblock the agent's thread if it still waits for a request.
        drop(TcpStream::connect(&self.address));
        self.thread.join().expect("the command sent exactly the expected requests");
        outcome
    }
}

fn run_at(address: &str, args: &[&str], input: &str) -> Outcome {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let env = BTreeMap::from([("CONSUL_HTTP_ADDR".to_owned(), address.to_owned())]);
    let mut input = input.as_bytes();
    let mut terminal = Terminal::new(env, &mut input, &mut out, &mut err);
    let args: Vec<_> = args.iter().map(|it| (*it).to_owned()).collect();
    let code = dispatch(&args, &mut terminal);
    let text = |it| String::from_utf8(it).unwrap();
    let mut err = text(err);
    if let Some(end) = err.find("\nHint: ") {
        assert_eq!(err[end + 1..].lines().count(), 1, "{err}");
        err.truncate(end + 1);
    }
    Outcome { code, out: text(out), err }
}

/// Runs a command that sends no request.
fn run(line: &str) -> Outcome {
    run_at("127.0.0.1:1", &line.split_whitespace().collect::<Vec<_>>(), "")
}

fn printed(out: &str) -> Outcome {
    Outcome { code: ExitCode::SUCCESS, out: format!("{out}\n"), err: String::new() }
}

fn noted(code: u8, err: &str) -> Outcome {
    Outcome { code: code.into(), out: String::new(), err: format!("{err}\n") }
}

fn failed(err: &str) -> Outcome {
    noted(1, err)
}

#[test]
fn wrong_arguments_are_reported_like_in_the_original() {
    let cases = [
        ("kv get", "Error! Missing KEY argument"),
        ("kv get a b c", "Too many arguments (expected 1, got 3)"),
        ("kv put -cas a/n z", "Must specify -modify-index with -cas!"),
        ("kv put -acquire a b", "Error! Missing -session (required with -acquire and -release)"),
        ("kv put", "Error! Missing KEY argument"),
        (
            "kv put /a b",
            "Error! Failed writing data: Invalid key. Key must not begin with a '/': /a",
        ),
        ("kv put a b c", "Error! Too many arguments (expected 1 or 2, got 3)"),
        (
            "kv put a @/nowhere",
            "Error! Failed to read file: open /nowhere: no such file or directory",
        ),
        (
            "kv put -base64 a !!",
            "Error! Cannot base 64 decode data: illegal base64 data at input byte 0",
        ),
        ("kv import", "Error! Missing DATA argument"),
        (
            "kv import {bad",
            "Cannot unmarshal data: invalid character 'b' looking for beginning of object key string",
        ),
        ("kv delete -cas a", "Must specify -modify-index with -cas!"),
        ("kv delete -recurse -cas -modify-index=1 a", "Cannot specify both -cas and -recurse!"),
        ("kv delete", "Error! Missing KEY argument"),
        ("kv export a b", "Too many arguments (expected 1, got 2)"),
        ("catalog nodes x", "Too many arguments (expected 0, got 1)"),
        ("services register", "Service registration requires at least one argument or flags."),
        (
            "services register /nowhere",
            "Error: config: Open failed on /nowhere. open /nowhere: no such file or directory",
        ),
        ("services deregister", "Service deregistration requires at least one argument or -id."),
        ("maint -enable -disable", "Only one of -enable or -disable may be provided"),
        ("maint -reason=x", "Reason may only be provided with -enable"),
        ("maint -service=x", "Service requires either -enable or -disable"),
        ("validate", "Must specify at least one config file or directory"),
        ("watch -type=zz", "Unsupported watch type: zz"),
        ("watch -type=key", "Must specify a single key to watch"),
        ("watch -type=service", "Must specify a single service to watch"),
        ("watch -type=key -key=a -prefix=b", "Invalid parameters: [prefix]"),
        ("watch -type=checks -service=a -state=b", "Cannot specify service and state"),
        (
            "members -http-addr=foo://a",
            "Error connecting to Consul agent: Unknown protocol scheme: foo",
        ),
        (
            "members -http-addr=https://a:1 -ca-file=/nowhere",
            "Error connecting to Consul agent: Error loading TLS files: /nowhere: I/O error: No such \
             file or directory (os error 2)",
        ),
        (
            "members -token-file=/nowhere",
            "Error connecting to Consul agent: Error loading token file: open /nowhere: no such \
             file or directory",
        ),
    ];
    for (line, want) in cases {
        assert_eq!(run(line), failed(want), "{line}");
    }
}

#[test]
fn usage_is_printed_to_the_same_stream_as_in_the_original() {
    let cases = [
        ("", 127, "Usage: tribune [--version] [--help] <command> [<args>]\n\n"),
        ("kv", 1, "Usage: tribune kv <subcommand> [options] [args]\n\n"),
        ("members -bogus", 1, "flag provided but not defined: -bogus. Run "),
        ("kv put -flags=x a b", 1, "invalid value \"x\" for flag -flags: parse error\n"),
        (
            "services register -name=x -meta bad",
            1,
            "invalid value \"bad\" for flag -meta: Missing \"=\" value in argument: bad\n",
        ),
        ("kv get -separator", 1, "flag needs an argument: -separator\n"),
        ("agent -http-port=x", 1, "invalid value \"x\" for flag -http-port: parse error\n"),
    ];
    for (line, code, want) in cases {
        let outcome = run(line);
        assert_eq!((outcome.code, outcome.out.as_str()), (code.into(), ""), "{line}");
        assert!(outcome.err.starts_with(want), "{line}: {}", outcome.err);
    }
    let outcome = run("watch");
    assert!(
        outcome.err.starts_with("Watch type must be specified\n\nUsage: tribune watch"),
        "{outcome:?}"
    );
    let outcome = run("leave x");
    assert_eq!(
        (outcome.code, outcome.err.as_str()),
        (1.into(), "Error found unexpected args: [x]\n")
    );
    assert!(outcome.out.starts_with("Usage: tribune leave [options]\n\n  "), "{outcome:?}");
    let help = run("kv get -h");
    assert_eq!((help.code, help.err.as_str()), (ExitCode::SUCCESS, ""));
    assert!(help.out.starts_with("Usage: tribune kv get [options] [KEY_OR_PREFIX]\n"), "{help:?}");
    assert!(help.out.contains("-http-addr"), "{}", help.out);
}

#[test]
fn a_typo_gets_one_line_with_what_was_meant() {
    let cases = [
        ("agnet", 127, "Unknown command \"tribune agnet\". Did you mean \"tribune agent\"?"),
        (
            "qqq",
            127,
            "Unknown command \"tribune qqq\". Run \"tribune -help\" for a list of commands.",
        ),
        ("peering list", 127, "\"tribune peering\" is not available in this release."),
        (
            "services imported-services",
            1,
            "\"tribune services imported-services\" is not available in this release.",
        ),
        (
            "kv delte a",
            1,
            "Unknown command \"tribune kv delte\". Did you mean \"tribune kv delete\"?",
        ),
        ("kv gte", 1, "Did you mean \"tribune kv get\"?"),
        ("kv set a b", 1, "Did you mean \"tribune kv put\"?"),
        ("kv rm a", 1, "Did you mean \"tribune kv delete\"?"),
        ("kv list", 1, "Did you mean \"tribune kv get -keys\"?"),
        ("services ls", 1, "Did you mean \"tribune services list\"?"),
        ("diagnose", 127, "Did you mean \"tribune operator diagnose\"?"),
        ("agent -dve", 1, "flag provided but not defined: -dve. Did you mean -dev?"),
        ("kv get -recursive a", 1, "Did you mean -recurse?"),
        ("members -dc=a", 1, "Did you mean -datacenter?"),
        ("members -json", 1, "Did you mean -format=json?"),
        ("status -formt=json", 3, "Did you mean -format?"),
        ("check disk -critcal=80", 3, "Did you mean -critical?"),
        ("check dsik", 3, "Did you mean \"tribune check disk\"?"),
        ("leave -json", 1, "Run \"tribune leave -help\" for a list of flags."),
    ];
    for (line, code, want) in cases {
        let outcome = run(line);
        assert_eq!((outcome.code, outcome.out.as_str()), (code.into(), ""), "{line}");
        assert!(
            outcome.err.contains(want) && outcome.err.lines().count() == 1,
            "{line}: {}",
            outcome.err
        );
    }
}

#[test]
fn a_command_reports_an_agent_that_does_not_listen() {
    let want = "Error retrieving members: Get \"http://127.0.0.1:1/v1/agent/members?segment=_all\": \
                dial tcp 127.0.0.1:1: connect: connection refused";
    assert_eq!(run("members"), failed(want));
    let want = "Error! Failed writing data: Put \"http://127.0.0.1:1/v1/kv/a/b?flags=7\": \
                dial tcp 127.0.0.1:1: connect: connection refused";
    assert_eq!(run("kv put -flags=7 a/b v"), failed(want));
}

const A_B: &str =
    r#"[{"LockIndex":0,"Key":"a/b","Flags":0,"Value":"dg==","CreateIndex":15,"ModifyIndex":15}]"#;
const A: &str = r#"[{"LockIndex":0,"Key":"a/b","Flags":0,"Value":"dg==","CreateIndex":15,"ModifyIndex":15},
    {"LockIndex":0,"Key":"a/c","Flags":0,"Value":null,"CreateIndex":16,"ModifyIndex":16}]"#;

#[test]
fn kv_get_prints_values_details_and_lists_of_keys() {
    let get = |answers, args: &[&str]| Agent::new(answers).run(&[&["kv", "get"], args].concat());

    assert_eq!(get(&[("GET /v1/kv/a/b", 200, A_B)], &["a/b"]), printed("v"));
    assert_eq!(get(&[("GET /v1/kv/a/b", 200, A_B)], &["/a/b"]), printed("v"));
    assert_eq!(get(&[("GET /v1/kv/a/b", 200, A_B)], &["-base64", "a/b"]), printed("dg=="));
    let missing = failed("Error! No key exists at: nope");
    assert_eq!(get(&[("GET /v1/kv/nope", 404, "")], &["nope"]), missing);
    let want = "Error querying Consul agent: Unexpected response code: 403 (Permission denied)";
    let denied = failed(want);
    assert_eq!(get(&[("GET /v1/kv/a", 403, "Permission denied")], &["a"]), denied);
    let elsewhere = get(
        &[("GET /v1/kv/a?dc=zz&stale=", 500, "No path to datacenter")],
        &["-stale", "-datacenter=zz", "a"],
    );
    let want = "Error querying Consul agent: Unexpected response code: 500 (No path to datacenter)";
    assert_eq!(elsewhere, failed(want));

    let detailed = "CreateIndex      15\nFlags            0\nKey              a/b\n\
                    LockIndex        0\nModifyIndex      15\nSession          -\nValue            v";
    assert_eq!(get(&[("GET /v1/kv/a/b", 200, A_B)], &["-detailed", "a/b"]), printed(detailed));
    let recurse = &[("GET /v1/kv/a/?recurse=", 200, A)];
    assert_eq!(get(recurse, &["-recurse", "a/"]), printed("a/b:v\na/c:"));
    let both = get(recurse, &["-recurse", "-detailed", "a/"]);
    assert!(both.out.ends_with("\n\nCreateIndex      16\nFlags            0\nKey              a/c\n\
                                LockIndex        0\nModifyIndex      16\nSession          -\nValue\n"));
    let nothing = Outcome { code: ExitCode::SUCCESS, out: String::new(), err: String::new() };
    assert_eq!(get(&[("GET /v1/kv/n/?recurse=", 404, "")], &["-recurse", "n/"]), nothing);
    let keys = &[("GET /v1/kv/a/?keys=&separator=%2F", 200, r#"["a/b","a/c"]"#)];
    assert_eq!(get(keys, &["-keys", "a/"]), printed("a/b\na/c"));
    let keys = &[("GET /v1/kv/?keys=", 200, r#"["a/b"]"#)];
    assert_eq!(get(keys, &["-keys", "-separator="]), printed("a/b"));
}

#[test]
fn kv_put_writes_values_and_reports_unmet_conditions() {
    let put = |answers, args: &[&str]| Agent::new(answers).run(&[&["kv", "put"], args].concat());

    let written = printed("Success! Data written to: a/b");
    assert_eq!(put(&[("PUT /v1/kv/a/b v", 200, "true\n")], &["a/b", "v"]), written);
    assert_eq!(put(&[("PUT /v1/kv/a/b", 200, "true")], &["a/b"]), written);
    assert_eq!(put(&[("PUT /v1/kv/a/b hi", 200, "true")], &["-base64", "a/b", "aGk="]), written);
    assert_eq!(
        put(&[("PUT /v1/kv/a/b?cas=0 v", 200, "true")], &["-cas", "-modify-index=0", "a/b", "v"]),
        written
    );
    let lost = failed("Error! Did not write to a/b: CAS failed");
    let cas = &[("PUT /v1/kv/a/b?cas=1 z", 200, "false")];
    assert_eq!(put(cas, &["-cas", "-modify-index=1", "a/b", "z"]), lost);
    let lock = ["-acquire", "-session=s", "l", "v"];
    let answer = &[("PUT /v1/kv/l?acquire=s v", 200, "true")];
    assert_eq!(put(answer, &lock), printed("Success! Lock acquired on: l"));
    let answer = &[("PUT /v1/kv/l?acquire=s v", 200, "false")];
    assert_eq!(put(answer, &lock), failed("Error! Did not acquire lock"));
    let denied = "Error! Failed writing data: Unexpected response code: 403 (Permission denied)";
    assert_eq!(put(&[("PUT /v1/kv/a b", 403, "Permission denied")], &["a", "b"]), failed(denied));

    let agent = Agent::new(&[("PUT /v1/kv/st abc", 200, "true")]);
    let want = printed("Success! Data written to: st");
    assert_eq!(agent.run_with(&["kv", "put", "st", "-"], "abc"), want);
}

#[test]
fn kv_delete_removes_keys_and_prefixes() {
    let delete =
        |answers, args: &[&str]| Agent::new(answers).run(&[&["kv", "delete"], args].concat());
    // A lookup that fails says nothing about the key.
    const LOOKUP: &str = "GET /v1/kv/a?keys=&limit=1";
    let requests = &[(LOOKUP, 429, "Busy"), ("DELETE /v1/kv/a", 200, "true")];
    assert_eq!(delete(requests, &["a"]), printed("Success! Deleted key: a"));
    let requests = &[(LOOKUP, 200, r#"["a"]"#), ("DELETE /v1/kv/a", 200, "true")];
    assert_eq!(delete(requests, &["a"]), printed("Success! Deleted key: a"));
    let requests =
        &[("GET /v1/kv/a/?keys=", 429, "Busy"), ("DELETE /v1/kv/a/?recurse=", 200, "true")];
    let err =
        "The deleted keys could not be counted: Unexpected response code: 429 (Busy)\n".to_owned();
    let gone = Outcome { err, ..printed("Success! Deleted keys with prefix: a/") };
    assert_eq!(delete(requests, &["-recurse", "a/"]), gone);
    // Another client writes at index 11, between the reading and the deletion.
    let requests = &[
        ("GET /v1/kv/a/?keys=", 200, r#"["a/b"]"#),
        ("GET /v1/history/versions/a/?limit=1&recurse=", 200, "@10 []"),
        ("DELETE /v1/kv/a/?recurse=", 200, "true"),
        (
            "GET /v1/history/versions/a/b?limit=10",
            200,
            r#"[{"Index":12,"Deleted":true},{"Index":3,"Deleted":true}]"#,
        ),
    ];
    let undo = "To undo this and all later changes there: tribune kv rollback -recurse";
    assert_eq!(
        delete(requests, &["-recurse", "a/"]).err,
        format!("Deleted 1 key.\n{undo} -to=11 a/\n")
    );
    let requests = &[
        ("GET /v1/kv/a/?keys=", 200, r#"["a/b"]"#),
        ("GET /v1/history/versions/a/?limit=1&recurse=", 200, "@10 []"),
        ("DELETE /v1/kv/a/?recurse=", 500, "leadership lost"),
    ];
    let error = "Error! Did not delete prefix a/: Unexpected response code: 500 (leadership lost)";
    let unknown =
        failed(&format!("{error}\nThe keys may have been deleted all the same.\n{undo} -to=10 a/"));
    assert_eq!(delete(requests, &["-recurse", "a/"]), unknown);
    let lost = failed("Error! Did not delete key i/1: CAS failed");
    let cas = &[("DELETE /v1/kv/i/1?cas=1", 200, "false")];
    assert_eq!(delete(cas, &["-cas", "-modify-index=1", "i/1"]), lost);
}

#[test]
fn keys_are_exported_and_imported() {
    let out = "[\n\t{\n\t\t\"key\": \"a/b\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"dg==\"\n\t},\n\
               \t{\n\t\t\"key\": \"a/c\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"\"\n\t}\n]";
    let agent = Agent::new(&[("GET /v1/kv/a/?recurse=", 200, A)]);
    assert_eq!(agent.run(&["kv", "export", "a/"]), printed(out));
    let agent = Agent::new(&[("GET /v1/kv/no?recurse=", 404, "")]);
    assert_eq!(agent.run(&["kv", "export", "no"]), printed("[]"));
    let agent = Agent::new(&[("PUT /v1/kv/i/1?flags=3 hi", 200, "true")]);
    let entries = r#"[{"key":"i/1","flags":3,"value":"aGk="}]"#;
    assert_eq!(agent.run(&["kv", "import", entries]), printed("Imported: i/1"));
}

#[test]
fn members_prints_a_table_or_exits_with_2_if_no_member_matches() {
    const MEMBERS: &str = r#"[{"Name":"n11","Addr":"127.0.0.1","Port":8301,"Tags":{"acls":"1",
        "build":"1.8.7:","dc":"dc1","role":"consul","segment":"","vsn":"2"},"Status":1,
        "ProtocolMin":1,"DelegateCur":4},{"Name":"c","Addr":"::1","Port":8301,"Tags":{"build":
        "1.8.7:abc","dc":"dc1","role":"node","segment":"","vsn":"2"},"Status":4}]"#;
    let request: &[_] = &[("GET /v1/agent/members?segment=_all", 200, MEMBERS)];
    let members = |args: &[&str]| Agent::new(request).run(&[&["members"], args].concat());
    let want = "Node  Address         Status  Type    Build  Protocol  DC   Segment\n\
                n11   127.0.0.1:8301  alive   server  1.8.7  2         dc1  <all>\n\
                c     [::1]:8301      failed  client  1.8.7  2         dc1  <default>";
    assert_eq!(members(&[]), printed(want));
    let want = "Node  Address         Status  Tags\n\
                n11   127.0.0.1:8301  alive   acls=1,build=1.8.7:,dc=dc1,role=consul,segment=<all>,\
                vsn=2";
    assert_eq!(members(&["-detailed", "-status=alive"]), printed(want));
    let none = Outcome { code: ExitCode::from(2), out: String::new(), err: String::new() };
    assert_eq!(members(&["-status=zz"]), none);
}

#[test]
fn catalog_prints_datacenters_nodes_and_services() {
    const NODES: &str = r#"[{"ID":"5284ebd5-0000-0000-0000-000000000000","Node":"n11",
        "Address":"127.0.0.1","Datacenter":"dc1","TaggedAddresses":null,"Meta":null}]"#;
    let agent = Agent::new(&[("GET /v1/catalog/datacenters", 200, r#"["dc1"]"#)]);
    assert_eq!(agent.run(&["catalog", "datacenters"]), printed("dc1"));
    let agent = Agent::new(&[("GET /v1/catalog/nodes", 200, NODES)]);
    let want = "Node  ID        Address    DC\nn11   5284ebd5  127.0.0.1  dc1";
    assert_eq!(agent.run(&["catalog", "nodes"]), printed(want));
    let agent = Agent::new(&[("GET /v1/catalog/nodes?node-meta=a%3Ab", 200, NODES)]);
    let want = "Node  ID                                    Address    DC   TaggedAddresses  Meta\n\
                n11   5284ebd5-0000-0000-0000-000000000000  127.0.0.1  dc1";
    assert_eq!(agent.run(&["catalog", "nodes", "-detailed", "-node-meta", "a=b"]), printed(want));
    let agent = Agent::new(&[("GET /v1/catalog/service/nope", 200, "[]")]);
    let want = noted(0, "No nodes match the given query - try expanding your search.");
    assert_eq!(agent.run(&["catalog", "nodes", "-service=nope"]), want);
    let agent = Agent::new(&[("GET /v1/catalog/nodes?filter=bad", 500, "Failed to create\n")]);
    let want = "Error listing nodes: Unexpected response code: 500 (Failed to create)";
    assert_eq!(agent.run(&["catalog", "nodes", "-filter=bad"]), failed(want));

    const SERVICES: &str = r#"{"web":["b","a"],"consul":[]}"#;
    let agent = Agent::new(&[("GET /v1/catalog/services", 200, SERVICES)]);
    assert_eq!(agent.run(&["catalog", "services"]), printed("consul\nweb"));
    let agent = Agent::new(&[("GET /v1/catalog/services", 200, SERVICES)]);
    let want = "consul      \nweb         a,b";
    assert_eq!(agent.run(&["catalog", "services", "-tags"]), printed(want));
    let agent = Agent::new(&[("GET /v1/catalog/services", 200, r#"{"web":["a"],"订单":["b"]}"#)]);
    assert_eq!(agent.run(&["catalog", "services", "-tags"]), printed("web       a\n订单      b"));
    let agent = Agent::new(&[("GET /v1/catalog/node/nope", 200, "null")]);
    let want = noted(0, "No services match the given query - try expanding your search.");
    assert_eq!(agent.run(&["catalog", "services", "-node=nope"]), want);
}

#[test]
fn services_are_registered_and_deregistered() {
    let agent = Agent::new(&[(
        "PUT /v1/agent/service/register {\"ID\":\"w1\",\"Name\":\"web\",\"Tags\":[\"a\",\"b\"],\
         \"Port\":80,\"Meta\":{\"k\":\"v\"},\"TaggedAddresses\":{\"lan\":{\"Address\":\"1.1.1.1\",\
         \"Port\":81}}}",
        200,
        "",
    )]);
    let args = [
        "services",
        "register",
        "-name=web",
        "-port=80",
        "-tag=a",
        "-tag=b",
        "-id=w1",
        "-meta",
        "k=v",
        "-tagged-address",
        "lan=1.1.1.1:81",
    ];
    assert_eq!(agent.run(&args), printed("Registered service: web"));
    let agent = Agent::new(&[("PUT /v1/agent/service/deregister/web", 200, "")]);
    let want = printed("Deregistered service: web");
    assert_eq!(agent.run(&["services", "deregister", "-id=web"]), want);
    let agent = Agent::new(&[(
        "PUT /v1/agent/service/deregister/nope",
        500,
        "Unknown service {\"nope\" {}}",
    )]);
    let want = "Error registering service \"\": Unexpected response code: 500 \
                (Unknown service {\"nope\" {}})";
    assert_eq!(agent.run(&["services", "deregister", "-id=nope"]), failed(want));
}

#[test]
fn maint_changes_and_lists_maintenance_mode() {
    let maint = |answers, args: &[&str]| Agent::new(answers).run(&[&["maint"], args].concat());
    let request = &[("PUT /v1/agent/maintenance?enable=true&reason=r", 200, "")];
    assert_eq!(
        maint(request, &["-enable", "-reason=r"]),
        printed("Node maintenance is now enabled")
    );
    let request = &[("PUT /v1/agent/maintenance?enable=false", 200, "")];
    assert_eq!(maint(request, &["-disable"]), printed("Node maintenance is now disabled"));
    let request =
        &[("PUT /v1/agent/service/maintenance/none?enable=true&reason=", 500, "Unknown service")];
    let want =
        "Error enabling service maintenance: Unexpected response code: 500 (Unknown service)";
    assert_eq!(maint(request, &["-enable", "-service=none"]), failed(want));
    let requests = &[
        ("GET /v1/agent/self", 200, r#"{"Config":{"NodeName":"n11"}}"#),
        (
            "GET /v1/agent/checks",
            200,
            r#"{"_node_maintenance":{"CheckID":"_node_maintenance","Notes":"r"},
                "_service_maintenance:w1":{"CheckID":"_service_maintenance:w1","Notes":"rr",
                "ServiceID":"w1"},"other":{"CheckID":"other"}}"#,
        ),
    ];
    let want = "Node:\n  Name:   n11\n  Reason: r\n\nService:\n  ID:     w1\n  Reason: rr\n";
    assert_eq!(maint(requests, &[]), printed(want));
}

#[test]
fn leave_and_info_print_the_response_of_the_agent() {
    let agent = Agent::new(&[("PUT /v1/agent/leave", 200, "")]);
    assert_eq!(agent.run(&["leave"]), printed("Graceful leave complete"));
    let agent = Agent::new(&[("PUT /v1/agent/leave", 403, "ACL not found")]);
    let want = failed("Error leaving: Unexpected response code: 403 (ACL not found)");
    assert_eq!(agent.run(&["leave"]), want);
    const STATS: &str = r#"{"Stats":{"raft":{"state":"Leader"},"agent":{"checks":"0"}}}"#;
    let agent = Agent::new(&[("GET /v1/agent/self", 200, STATS)]);
    assert_eq!(agent.run(&["info"]), printed("agent:\n\tchecks = 0\nraft:\n\tstate = Leader"));
}

#[test]
fn the_version_is_printed_as_text_or_json() {
    let commit = env!("TRIBUNE_COMMIT");
    let revision = if commit.is_empty() { String::new() } else { format!("Revision {commit}\n") };
    let start = format!("Tribune v0.5.0\n{revision}Protocol 2 spoken by default");
    for line in ["version", "--version", "-v"] {
        let outcome = run(line);
        assert!(outcome.out.starts_with(&start), "{outcome:?}");
    }
    let start = format!("{{\n   \"Version\": \"0.5.0\",\n   \"Revision\": \"{commit}\"");
    assert!(run("version -format=json").out.starts_with(&start));
}
