//! Writes the events of the agent to the log, with the same field names everywhere.

use std::net::SocketAddr;

use tracing::{debug, error, info, warn};
use tribune_base::id::{ServerId, Term};
use tribune_core::Event;
use tribune_core::event::FormatEvent;
use tribune_core::rpc::Peer;
use tribune_local as agent;
use tribune_raft::{Change, Role};
use tribune_state::Status;

/// Logs an event.
pub fn report(event: &Event) {
    match event {
        Event::RoleChanged { role, term, leader } => report_role(*role, *term, *leader),
        Event::LeaderUnreachable(leader) => {
            warn!(target: TARGET, %leader, "the leader is unreachable");
        }
        Event::Established { term } => {
            info!(
                target: TARGET, %term,
                "the leader has applied all earlier entries and answers requests"
            );
        }
        Event::Bootstrapped { servers } => info!(target: TARGET, servers, "a new cluster starts"),
        Event::Admitted => info!(target: TARGET, "the leader admitted this server to the cluster"),
        Event::Conflict { known, claimed } => {
            error!(
                target: TARGET,
                known = %known.0, at = known.1, claimed = %claimed.0, claimed_at = claimed.1,
                "{SAME_SERVER}"
            );
        }
        Event::ForeignServer { id, address } => {
            error!(target: TARGET, %id, address, "{OTHER_CLUSTER}");
        }
        Event::OutdatedServer { name, format } => {
            error!(target: TARGET, name, %format, "a server is too old for this cluster: upgrade it, or raise its max_format");
        }
        Event::KvHistoryTrimmed => {
            warn!(target: TARGET, "the state is full, so old versions of keys are removed: raise limits.state_max_size to keep more");
        }
        Event::TokenChanged(_) | Event::Missed(_) => {}
        Event::Found(it) => warn!(target: TARGET, kind = it.kind, "{it}"),
        Event::Format(event) => report_format(*event),
        Event::Refused { name, other, reason } => {
            error!(target: TARGET, name, address = %other, "{reason}");
        }
        Event::Member { pool, name, addr, change } => {
            report_member(pool.name(), name, *addr, *change);
        }
        Event::PeerDenied { peer, what, count } => report_denial(peer, what, *count),
        Event::MembersChanged { change } => report_change(change),
        Event::LogIncomplete { last } => warn!(target: TARGET, %last, "{LOG_INCOMPLETE}"),
        Event::DiskDamaged(cause) => error!(target: TARGET, "the disk has lost data: {cause}"),
        Event::LogRepaired => info!(target: TARGET, "the log is complete again"),
        Event::SnapshotInstalled { index } => {
            info!(target: TARGET, %index, "snapshot from the leader installed");
        }
        Event::SnapshotSaved { index } => info!(target: TARGET, %index, "snapshot saved"),
        Event::MassFailure { service, keeps } => {
            error!(target: TARGET, service, clients_still_get_them = keeps, "{MASS_FAILURE}");
        }
        Event::MassFailureEnded { service } => warn!(target: TARGET, service, "{MASS_FAILURE_END}"),
        Event::Tolerated { text, count } => {
            warn!(target: TARGET, count, "permitted only by acl.mode = \"permissive\": {text}");
        }
        Event::AclAdopted => warn!(target: TARGET, "access control is on, as on the servers"),
        Event::AclModePostponed => {
            warn!(target: TARGET, "access control is enforced until all voters have the same acl.enabled and acl.mode");
        }
        Event::AclCopyFailed(error) => {
            warn!(target: TARGET, error, "cannot copy tokens and policies from the primary datacenter");
        }
        Event::NoSpace { advice } => error!(target: TARGET, "{advice}"),
        Event::Space => {
            info!(target: TARGET, "the disk has room again: this server accepts writes");
        }
        Event::Agent(event) => report_agent(event),
    }
}

fn report_role(role: Role, term: Term, leader: Option<ServerId>) {
    match (role, leader) {
        (Role::Leader, _) => info!(target: TARGET, %term, "cluster leadership acquired"),
        (Role::Candidate, _) => info!(target: TARGET, %term, "election started"),
        (Role::Follower, Some(leader)) => {
            info!(target: TARGET, %term, %leader, "this server follows the leader");
        }
        (Role::Follower, None) => {
            info!(target: TARGET, %term, "no leader is known: an election follows");
        }
    }
}

fn report_format(event: FormatEvent) {
    match event {
        FormatEvent::Raised(format) => {
            info!(target: TARGET, "the data has format {format} from now on, so each server needs a release with that format");
        }
        FormatEvent::CapIgnored(format) => {
            warn!(target: TARGET, "max_format is ignored: the data already has format {format}");
        }
        FormatEvent::CapTooLow(format) => {
            error!(target: TARGET, "the cluster has format {format}, and does not add this server: remove max_format, and restart");
        }
    }
}

/// Logs the first refusal, the second, the fourth and so on, so that a peer cannot fill the log.
fn report_denial(peer: &Peer, what: &str, count: u64) {
    if count.is_power_of_two() {
        warn!(target: "rpc", what, count, "refused a message that {peer} may not send");
    }
}

fn report_member(pool: &str, name: &str, addr: SocketAddr, change: tribune_gossip::Change) {
    use tribune_gossip::Change;
    match change {
        Change::Join => info!(target: GOSSIP, pool, name, address = %addr, "member joined"),
        Change::Leave => info!(target: GOSSIP, pool, name, address = %addr, "member left"),
        Change::Failed => {
            warn!(target: GOSSIP, pool, name, address = %addr, "member failed");
        }
        Change::Update => {
            debug!(target: GOSSIP, pool, name, address = %addr, "member updated");
        }
        Change::Reap => {
            info!(
                target: GOSSIP, pool, name, address = %addr,
                "member removed from the list"
            );
        }
    }
}

fn report_change(change: &Change) {
    match change {
        Change::AddNonVoter { id, address } => {
            info!(
                target: TARGET, %id, address,
                "server added to the cluster, without a vote at first"
            );
        }
        Change::AddVoter { id, address } => {
            info!(target: TARGET, %id, address, "address of a voter changed");
        }
        Change::Promote(id) => info!(target: TARGET, %id, "server became a voter"),
        Change::Demote(id) => info!(target: TARGET, %id, "server is no longer a voter"),
        Change::Remove(id) => warn!(target: TARGET, %id, "server removed from the cluster"),
    }
}

const NOT_IN_DNS: &str = "DNS cannot find a name with a dot, a space, a backslash, a character outside ASCII, or above 63 bytes";
const FILE_PURGED: &str = "a registration in the data directory was removed";

fn report_agent(event: &agent::Event) {
    use agent::Event;
    match event {
        Event::CheckMoved { check, from, to } => {
            warn!(
                target: TARGET, check, from, to,
                "a service has lost its check to another one: the id of a check must be unique on its node"
            );
        }
        Event::IntervalRaised { check, from, to } => {
            warn!(
                target: TARGET, check, ?from, ?to,
                "the interval of a check is too short and was raised"
            );
        }
        Event::DeregisterAfterRaised { check, from, to } => {
            warn!(
                target: TARGET, check, ?from, ?to,
                "deregister_critical_service_after is too short and was raised"
            );
        }
        Event::StatusChanged { check, from, to: Status::Critical, output } => {
            let output: String = output.chars().take(OUTPUT_MAX).collect();
            warn!(target: TARGET, check, %from, output, "check is critical");
        }
        Event::StatusChanged { check, from, to, output: _ } => {
            info!(target: TARGET, check, %from, %to, "check status changed");
        }
        Event::NotInDns { service } => warn!(target: TARGET, service, "{NOT_IN_DNS}"),
        Event::Reaped { service, check } => {
            info!(
                target: TARGET, service, check,
                "service deregistered, because its check was critical for too long"
            );
        }
        Event::FileSkipped { name, reason } => {
            warn!(target: TARGET, name, reason, "a registration in the data directory was skipped");
        }
        Event::FilePurged { name } => info!(target: TARGET, name, "{FILE_PURGED}"),
        Event::DefinitionRefused { id, reason } => {
            error!(target: TARGET, id, reason, "the definition of a service or check was refused");
        }
        Event::TagsAdopted { service } => {
            debug!(target: TARGET, service, "the tags of a service were taken from the catalog");
        }
        Event::ServiceForgotten { service } => {
            info!(
                target: TARGET, service,
                "removed a service from the catalog that is not registered with this agent"
            );
        }
        Event::CheckForgotten { check } => {
            info!(
                target: TARGET, check,
                "removed a check from the catalog that is not registered with this agent"
            );
        }
        Event::SyncFailed { retry_after } => {
            debug!(
                target: TARGET, ?retry_after,
                "the sync with the catalog waits for a server that knows the leader"
            );
        }
        Event::SyncRefused { what, reason } => {
            warn!(
                target: TARGET, what, reason,
                "the servers refused to write a service or check to the catalog"
            );
        }
        Event::Container(notice) => report_container(notice),
    }
}

fn report_container(notice: &agent::container::Notice) {
    use agent::container::Notice;
    match notice {
        Notice::Unreachable(error) => warn!(target: TARGET, "{error}"),
        Notice::Reachable => info!(target: TARGET, "the engine of containers answers again"),
        Notice::Registered { container, service } => {
            info!(target: TARGET, container, service, "service registered");
        }
        Notice::Problem { container, problem } => warn!(target: TARGET, container, "{problem}"),
    }
}

const SAME_SERVER: &str =
    "a server announces the address of another one, and is ignored: check its advertise_addr";

const LOG_INCOMPLETE: &str = "the end of the log was torn by a crash, damaged or lost. The leader sends the \
    entries again. Until then, this server votes only for servers that must have them";

const MASS_FAILURE: &str = "mass failure: most instances of a service have failed together. Look at the \
    network and at what their checks have in common";

const MASS_FAILURE_END: &str =
    "a mass failure has ended: only the checks decide which instances clients get";

const OTHER_CLUSTER: &str = "a server of another cluster is refused. Delete no data yet: `tribune operator diagnose` \
    shows the ages of both clusters, and what to do";

/// The maximum number of characters of a check's output in the log. The catalog has the whole output.
const OUTPUT_MAX: usize = 200;

/// The log target of lines about gossip.
const GOSSIP: &str = "gossip";

/// The log target of all other lines.
const TARGET: &str = "agent";
