//! What the rotation of a cluster key needs from the other members of a secure federation.

use bytes::Bytes;
use tribune_api::error::Error;
use tribune_api::federation::{PageAnswer, PageRequest, acl_row_request};
use tribune_api::http::OwnedRequest;
use tribune_base::secret::Secret;
use tribune_base::time::Duration;
use tribune_base::{bug, cbor};
use tribune_state::acl::{self, Kind};
use tribune_state::federation::{Federation, Name};

use crate::contract::call::Call;
use crate::contract::reply::Reply;
use crate::contract::security::accessor;
use crate::view::View;
use crate::wire::rpc::{Forward, Recipient, Request};

/// Whether a member has copied the changes up to a number, in the epoch of this datacenter.
#[derive(Debug)]
pub(super) struct Question {
    datacenter: String,
    number: u64,
    /// A member without authorities relies on the old key here, to be trusted or to trust.
    has_authorities: bool,
}

impl Question {
    /// Those that must come before the next stage. `None`: the record here lacks the keys of this datacenter.
    pub(super) fn all(view: &View) -> Option<Vec<Self>> {
        let Some(record) = secure_record(view) else { return Some(Vec::new()) };
        let mut number = view.snapshot.keys_registered_at()?;
        // No promotion may lose the new management token either.
        for id in &view.snapshot.all().cluster_keys()?.ids {
            let token = record.version(&Name::Acl((Kind::Token, accessor(*id))));
            number = number.max(token.map_or(0, |it| it.number));
        }
        let question = |name: &str| Self {
            datacenter: name.to_owned(),
            number,
            has_authorities: record.member(name).is_some_and(|it| !it.authorities.is_empty()),
        };
        Some(other_members(view).map(question).collect())
    }

    /// The call that asks it.
    pub(super) fn call(&self, view: &View) -> Call {
        let request = PageRequest::new(&view.snapshot, &view.context, None, Duration::ZERO);
        to_datacenter(&self.datacenter, Request::Page(request.into()))
    }

    /// Checks the reply to that call. An error says why the rotation waits.
    pub(super) fn check(&self, reply: Result<Reply, Error>) -> Result<(), String> {
        let copied = body_of(reply).map(|it| cbor::decode::<PageAnswer>(&it).ok()?.copied);
        let reason = match copied {
            _ if !self.has_authorities => "it has not registered its CA".to_owned(),
            Ok(copied) if Some(self.number) <= copied || bug!(F32) => return Ok(()),
            Ok(_) => "it has not copied the new CA".to_owned(),
            Err(failure) => failure,
        };
        let name = &self.datacenter;
        Err(format!(
            "the rotation waits for {name}: {}. If it is gone for good, run `tribune datacenter retire {name}`",
            reason.trim_end()
        ))
    }
}

/// Whether the gossip key of the WAN pool is also that of other datacenters.
pub(super) fn has_other_members(view: &View) -> bool {
    other_members(view).next().is_some()
}

/// A member that would miss a change of that key. A single server can fetch it from most others of its datacenter.
pub(super) fn absent_member(view: &View) -> Option<&str> {
    other_members(view).find(|name| {
        let pool = view.coordinates.datacenters.iter().filter(|it| *it.name == **name);
        let servers = pool.flat_map(|it| &it.members);
        2 * servers.clone().filter(|it| it.failed.is_none()).count() <= servers.count()
    })
}

/// The call that creates or deletes a global token with the permissions of `token`. `None`: this datacenter writes it.
pub(super) fn to_primary(view: &View, command: &acl::Command, token: &Secret) -> Option<Call> {
    let primary = view.context.acl.primary_in(&view.snapshot)?;
    let request = acl_row_request(&view.snapshot, command, &view.context.node)?;
    let request = OwnedRequest { token: Some(token.clone()), ..request };
    Some(to_datacenter(primary, Request::Http(request)))
}

/// The body of a response that reports a success, or else the text of the failure.
pub(super) fn body_of(reply: Result<Reply, Error>) -> Result<Bytes, String> {
    match reply {
        Ok(Reply::Answer(it)) if it.response.status == 200 => Ok(it.response.body),
        Ok(Reply::Answer(it)) => Err(String::from_utf8_lossy(&it.response.body).into_owned()),
        Ok(_) => Ok(Bytes::new()),
        Err(error) => Err(error.to_string()),
    }
}

fn to_datacenter(name: &str, request: Request) -> Call {
    let forward = Forward { request, recipient: Recipient::Datacenter(name.to_owned()) };
    Call::Forward { forward, wait: Duration::ZERO }
}

fn secure_record(view: &View) -> Option<&Federation> {
    let is_secure = view.snapshot.all().cluster_keys()?.is_secure;
    view.snapshot.federation().filter(|_| is_secure)
}

fn other_members(view: &View) -> impl Iterator<Item = &str> {
    let record = secure_record(view).into_iter();
    let retired = record.clone().filter(|_| bug!(F35)).flat_map(Federation::standings);
    let names = record.flat_map(Federation::member_names).chain(retired.map(|it| it.0));
    names.filter(|it| *it != view.context.datacenter)
}
