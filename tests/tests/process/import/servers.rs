//! Stand-ins for the sources: lists of servers, refusals, and a change during a read.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

use tribune_tests::agent::Agent;
use tribune_tests::ports::Ports;
use tribune_tests::web::Web;

use super::{get, import, value};

const TREE: [&str; 6] = ["/app", "/app/a", "/app/secret", "/app/secret/b", "/app/z", "/other"];

/// Starts a ZooKeeper in which each node of [`TREE`] has its path as its value. Only a user may read `/app/secret`.
fn zookeeper() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || listener.incoming().for_each(|it| _ = serve(it.unwrap())));
    address
}

fn serve(mut stream: TcpStream) -> io::Result<()> {
    let count = |len: usize| u32::try_from(len).unwrap().to_be_bytes();
    let sized = |it: &[u8]| [&count(it.len())[..], it].concat();
    let mut is_user = false;
    loop {
        let mut len = [0; 4];
        stream.read_exact(&mut len)?;
        let mut request = vec![0; u32::from_be_bytes(len) as usize];
        stream.read_exact(&mut request)?;
        let path = String::from_utf8_lossy(request.get(12..request.len() - 1).unwrap_or_default());
        is_user |= request[7] == 100;
        let (code, body) = match request[7] {
            4 | 8 if path == "/app/secret" && !is_user => (-102_i32, Vec::new()),
            4 => (0, [sized(path.as_bytes()), vec![0; 68]].concat()),
            8 => {
                let children = TREE.iter().filter_map(|it| it.rsplit_once('/'));
                let children = children.filter(|it| it.0 == path.trim_end_matches('/'));
                let names: Vec<_> = children.map(|it| sized(it.1.as_bytes())).collect();
                (0, [&count(names.len())[..], &names.concat()].concat())
            }
            _ => (0, Vec::new()),
        };
        stream.write_all(&sized(&[&[0; 12][..], &code.to_be_bytes(), &body].concat()))?;
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_unreadable_tree_of_zookeeper_is_reported_and_its_copy_stays() {
    let (target, closed) = (Agent::dev(), Ports::reserve());
    let flags =
        format!("-zookeeper=127.0.0.1:{},{}/app -prune -overwrite", closed.list()[0], zookeeper());
    let values = || ["a", "secret/b", "z", "other"].map(|it| value(&target, it));
    assert!(import(&target, &flags, 2).contains("-source-token:\n  key \"secret\"\n"));
    assert_eq!(values(), ["/app/a", "", "/app/z", ""]);
    import(&target, &format!("{flags} -source-token=ann:secret"), 0);
    import(&target, &flags, 2);
    assert_eq!(values(), ["/app/a", "/app/secret/b", "/app/z", ""]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_refusal_of_etcds_gateway_names_its_remedy() {
    let (target, closed, etcd) = (Agent::dev(), Ports::reserve(), Web::start());
    let flags = format!("-etcd=http://127.0.0.1:{},http://{}", closed.list()[0], etcd.addr);
    let common_name = "CommonName of client sending a request against gateway will be ignored and not used as expected";
    for (status, body, remedy) in [
        ("404 Not Found", "404 page not found", "enable-grpc-gateway: true"),
        ("400 Bad Request", common_name, "without a common name"),
    ] {
        etcd.answer(status, body);
        assert!(import(&target, &flags, 1).contains(remedy), "{status}");
    }
    etcd.answer("200 OK", r#"{"header":{"revision":"4"},"kvs":[{"key":"L2E=","value":"MQ=="}]}"#);
    import(&target, &flags, 0);
    assert_eq!(value(&target, "a"), "1");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_service_that_is_registered_during_the_read_arrives_with_its_check() {
    let (target, listener) = (Agent::dev(), TcpListener::bind("127.0.0.1:0").unwrap());
    let flags = format!("-consul={} -only=catalog", listener.local_addr().unwrap());
    thread::spawn(move || {
        let mut checks = "[]";
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: String = lines.take_while(|it| !it.is_empty()).collect();
            let body = match head.split([' ', '?']).nth(1).unwrap() {
                "/v1/catalog/nodes" => r#"[{"Node":"x","Address":"192.0.2.1"}]"#,
                "/v1/catalog/node/x" => {
                    checks = r#"[{"Node":"x","CheckID":"a","Name":"a","ServiceID":"db","Status":"critical"},
                        {"Node":"x","CheckID":"b","Name":"b","ServiceID":"later","Status":"critical"}]"#;
                    r#"{"Services":{"db":{"ID":"db","Service":"db"}}}"#
                }
                "/v1/health/state/any" => checks,
                _ => "{}",
            };
            write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}").unwrap();
        }
    });
    import(&target, &flags, 0);
    assert_eq!(get(&target, "health/service/db")[0]["Checks"][0]["Status"], "critical");
}
