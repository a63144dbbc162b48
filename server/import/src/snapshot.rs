//! Reads the file of `consul snapshot save`. The format was worked out from files of Consul 1.8.
//!
//! It is a compressed tar archive. Its `state.bin` has a header and then records: a byte for the type, and a
//! value in MessagePack. Fields have the names of the HTTP API. Texts and bytes have the same encoding.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::Read;
use std::path::Path;

use chrono::DateTime;
use flate2::read::GzDecoder;
use rmpv::Value as Packed;
use serde_json::{Value, json};
use tribune_base::json::base64;
use tribune_base::json::items;
use tribune_base::secret::Digest;

use super::consul::service_row;
use super::object::{self, Kind, Objects, text};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

pub(super) fn read(archive: &[u8]) -> Result<Objects> {
    read_state(&unpack(archive)?)
}

pub(super) fn read_state(mut rest: &[u8]) -> Result<Objects> {
    if !next(&mut rest).is_ok_and(|it| it["LastIndex"].is_u64()) {
        return Err(
            "it is not a snapshot of Consul. For backups of Tribune, use `snapshot restore`".into(),
        );
    }
    let mut rows = Vec::new();
    while let Some(record_type) = rest.split_off_first() {
        let record = next(&mut rest)?;
        match record_type {
            0 => rows.extend(registration(&to_json(&record))),
            2 => rows.push((Kind::Key, key(&record))),
            4 | 17 => rows.push((Kind::Token, token(&record)?)),
            7 => rows.push((Kind::Query, to_json(&record))),
            12 => rows.push((Kind::Intention, to_json(&record))),
            19 => rows.push((Kind::Policy, to_json(&record))),
            22 => rows.extend(split_intentions(config_entry(&record)?)),
            23 => rows.push((Kind::Role, to_json(&record))),
            25 => rows.push((Kind::BindingRule, to_json(&record))),
            27 => rows.push((Kind::AuthMethod, to_json(&record))),
            // Sessions, indexes and other records have a meaning only in their own cluster.
            _ => {}
        }
    }
    if rows.iter().any(|it| !it.1.is_object()) {
        return Err(UNKNOWN.into());
    }
    Ok(object::from_rows(rows))
}

/// Returns the verified content of `state.bin`.
fn unpack(archive: &[u8]) -> Result<Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(GzDecoder::new(archive)).entries()? {
        let (mut entry, mut content) = (entry?, Vec::new());
        entry.read_to_end(&mut content)?;
        files.insert(entry.path()?.into_owned(), content);
    }
    let mut take = |name| files.remove(Path::new(name)).ok_or_else(|| format!("it has no {name}"));
    let (state, sums) = (take("state.bin")?, take("SHA256SUMS")?);
    if !String::from_utf8_lossy(&sums).contains(&format!("{}  state.bin", Digest::of(&[&state]))) {
        return Err("its checksum is wrong".into());
    }
    Ok(state)
}

fn next(rest: &mut &[u8]) -> Result<Packed> {
    Ok(rmpv::decode::read_value_with_max_depth(rest, 200)?)
}

/// Each record has a node, and at most one of its services or checks.
fn registration(it: &Value) -> Option<(Kind, Value)> {
    if !text(it, "PeerName").is_empty() {
        return None;
    }
    if it["Check"].is_object() {
        return Some((Kind::Check, it["Check"].clone()));
    }
    let node = json!({
        "ID": it["ID"], "Node": it["Node"], "Address": it["Address"],
        "TaggedAddresses": it["TaggedAddresses"], "Meta": it["NodeMeta"], "Partition": it["Partition"],
    });
    service_row(it, &it["Service"]).or(Some((Kind::Node, node)))
}

fn key(record: &Packed) -> Value {
    let fields = ["Key", "Flags", "Namespace", "Partition"].map(|it| (it, to_json(&record[it])));
    let mut key = Value::from_iter(fields);
    key["Value"] = base64(record["Value"].as_slice().unwrap_or_default()).into();
    key
}

fn token(record: &Packed) -> Result<Value> {
    let (mut token, expires) = (to_json(record), &record["ExpirationTime"]);
    if !expires.is_nil() {
        // Go's binary form of a time begins with a version and the seconds since the year 1.
        let seconds = expires.as_slice().and_then(|it| it.get(1..9)).ok_or(UNKNOWN)?;
        let seconds = i64::from_be_bytes(seconds.try_into()?);
        let time =
            DateTime::from_timestamp(seconds.saturating_sub(62_135_596_800), 0).ok_or(UNKNOWN)?;
        token["ExpirationTime"] = json!((seconds != 0).then(|| format!("{time:?}")));
    }
    Ok(token)
}

/// The record has bytes, with the kind and then a request. The entry of `proxy-defaults` is packed once more.
fn config_entry(record: &Packed) -> Result<Value> {
    let mut rest = record.as_slice().ok_or(UNKNOWN)?;
    next(&mut rest)?;
    let entry = &next(&mut rest)?["Entry"];
    Ok(match entry.as_slice() {
        Some(mut packed) => to_json(&next(&mut packed)?),
        None => to_json(entry),
    })
}

/// Since Consul 1.9, the intentions of a destination are one configuration entry.
fn split_intentions(entry: Value) -> Vec<(Kind, Value)> {
    if entry["Kind"] != "service-intentions" {
        return vec![(Kind::ConfigEntry, entry)];
    }
    let intention = |it: &Value| {
        json!({
            "SourceName": it["Name"], "SourceNS": it["Namespace"], "SourcePartition": it["Partition"],
            "SourcePeer": it["Peer"], "SourceSamenessGroup": it["SamenessGroup"],
            "DestinationName": entry["Name"], "DestinationNS": entry["Namespace"],
            "DestinationPartition": entry["Partition"],
            "Action": it["Action"], "Permissions": it["Permissions"], "JWT": entry["JWT"],
            "Description": it["Description"], "Meta": it["LegacyMeta"],
        })
    };
    items(&entry["Sources"]).iter().map(|it| (Kind::Intention, intention(it))).collect()
}

fn to_json(value: &Packed) -> Value {
    let text =
        |it: &Packed| String::from_utf8_lossy(it.as_slice().unwrap_or_default()).into_owned();
    match value {
        Packed::Nil | Packed::Ext(..) => Value::Null,
        Packed::Boolean(it) => json!(it),
        // The decimal form is that of the HTTP API: 1 and not 1.0, 33.3 and not 33.29999.
        Packed::Integer(_) | Packed::F32(_) | Packed::F64(_) => {
            value.to_string().parse().unwrap_or_default()
        }
        Packed::String(_) | Packed::Binary(_) => text(value).into(),
        Packed::Array(items) => items.iter().map(to_json).collect(),
        Packed::Map(fields) => fields.iter().map(|(name, it)| (text(name), to_json(it))).collect(),
    }
}

const UNKNOWN: &str = "a record has an unknown format. Import from a running Consul instead";

#[test]
fn each_source_of_an_entry_becomes_an_intention() {
    let sources = json!([{ "Name": "web", "Action": "allow" }, { "Name": "*", "Action": "deny" }]);
    let entry = json!({ "Kind": "service-intentions", "Name": "db", "Sources": sources });
    let objects = object::from_rows(split_intentions(entry));
    let found: Vec<_> =
        objects.iter().map(|(id, it)| (&*id.name, text(&it.body, "Action"))).collect();
    assert_eq!(found, [("* => db", "deny"), ("web => db", "allow")]);
}
