//! Recovery after the permanent loss of a quorum: `raft/peers.json` replaces the configuration of the
//! cluster.
//!
//! The operator stops all remaining servers, copies the same file into each data directory, and starts the
//! servers. Each server deletes the file once its log contains the new configuration. The format is that of
//! the original: a list of `{"id": …, "address": "ip:port", "non_voter": false}`.

use std::collections::BTreeMap;

use tribune_base::bug;
use tribune_base::hcl::{self, Format};
use tribune_base::id::{NodeId, ServerId};
use tribune_raft::{Configuration, Restored};

/// Returns [`Restored::recover`](crate::Restored::recover) for the server `own`, which has this log and finds
/// `text` in `peers.json`.
///
/// # Errors
///
/// The server must not start, for this reason.
pub fn configuration(text: &str, log: &Restored, own: NodeId) -> Result<Configuration, String> {
    let mut configuration = parse(text)?;
    if bug!(M18) {
        configuration.voters.retain(|it, _| *it == ServerId::from(own));
    }
    if *log == Restored::default() {
        return Err(
            "this server has no log, so there is nothing to recover: remove the file, and let the \
                    server join the others"
                .to_owned(),
        );
    }
    if !configuration.is_member(ServerId::from(own)) {
        return Err(format!("the file does not contain this server, whose id is {own}"));
    }
    Ok(configuration)
}

fn parse(text: &str) -> Result<Configuration, String> {
    let rows = hcl::parse(text, Format::Json).map_err(|it| it.to_string())?;
    let rows = rows.as_array().ok_or("a list of servers is expected")?;
    let (mut voters, mut non_voters) =
        (BTreeMap::<ServerId, _>::new(), BTreeMap::<ServerId, _>::new());
    for row in rows {
        let field = |name: &str| row.get(name)?.as_str();
        let id = field("id").ok_or("a server without \"id\"")?;
        let id: NodeId = NodeId(id.parse().map_err(|_| {
            format!("\"{id}\" is not a node id: see the file node-id of that server")
        })?);
        let address = field("address").ok_or("a server without \"address\"")?.to_owned();
        let non_voter = match row.get("non_voter").filter(|it| !it.is_null()) {
            Some(it) => {
                it.as_bool().ok_or("\"non_voter\" must be true or false, without quotes")?
            }
            None => false,
        };
        if voters.contains_key(&id.into()) || non_voters.contains_key(&id.into()) {
            return Err(format!("two servers have the id {id}"));
        }
        let group = if non_voter { &mut non_voters } else { &mut voters };
        group.insert(ServerId::from(id), address);
    }
    if voters.is_empty() {
        return Err("no server is a voter".to_owned());
    }
    Ok(Configuration { voters, non_voters, ..Configuration::default() })
}

#[test]
fn peers_json_is_parsed_and_invalid_files_are_rejected() {
    let id = "01010101-0101-0101-0101-010101010101";
    let good = format!(r#"[{{"id": "{id}", "address": "10.0.0.1:8300", "non_voter": false}}]"#);
    assert_eq!(parse(&good).map(|it| it.voters.len()), Ok(1));
    assert!(parse(&good.replace("false", r#""true""#)).unwrap_err().contains("without quotes"));
    let twice = good.replace('[', &good.replace(']', ","));
    assert_eq!(parse(&twice), Err(format!("two servers have the id {id}")));
    let cases = [
        ("{}", "a list of servers is expected"),
        ("[]", "no server is a voter"),
        (r#"[{"address": "10.0.0.1:8300"}]"#, "a server without \"id\""),
        (
            r#"[{"id": "x", "address": "a"}]"#,
            "\"x\" is not a node id: see the file node-id of that server",
        ),
    ];
    for (text, why) in cases {
        assert_eq!(parse(text).err().as_deref(), Some(why), "{text}");
    }
}
