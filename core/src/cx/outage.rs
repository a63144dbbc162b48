//! When an agent concludes that the servers are down.
//!
//! There are three rules. Each has the evidence that is at hand where its consequence is needed, so they must stay apart.
//!
//! | Evidence | Threshold | Consequence |
//! | --- | --- | --- |
//! | Calls without a response | [most servers](ServerDirectory::are_silent), with those that gossip doubts | The agent joins again, because the servers may have moved |
//! | | [all servers](ServerDirectory::are_all_silent) | DNS questions fail sooner, and tokens get the down policy sooner |
//! | | [all servers of another datacenter](ServerDirectory::is_out_of_reach) | A server joins them again in the WAN pool |
//! | Polls of a client agent | each server has failed one since the last delivery, or a lookup has waited for [`confirmation_max`] | The agent is *cut off*: its views answer without a confirmation |
//! | Probes of gossip | [most of the servers that count as alive](are_most_silent_in_gossip) | The agent lists no server, so a renewal of its certificate and keys becomes due |

use tribune_base::bug;
use tribune_base::id::ServerId;
use tribune_base::time::Duration;

use super::Cx;
use super::directory::ServerDirectory;

impl ServerDirectory {
    /// Whether no server of this datacenter is known, or most do not answer calls or probes.
    pub(crate) fn are_silent(&self, is_suspect: impl Fn(&str) -> bool) -> bool {
        let answering =
            self.own_servers().filter(|(_, it)| !it.is_silent && !is_suspect(it.name()));
        answering.count() * 2 < self.own_servers().count().max(1)
    }

    /// Whether no server of this datacenter has answered its last call.
    pub(crate) fn are_all_silent(&self) -> bool {
        self.own_servers().all(|(_, it)| it.is_silent)
    }

    /// Whether this is a server of another datacenter, of whose servers none has answered its last call.
    pub(crate) fn is_out_of_reach(&self, id: ServerId) -> bool {
        let remote = self.get(id).filter(|it| it.datacenter != self.datacenter && it.is_silent);
        remote.is_some_and(|it| {
            self.in_datacenter(&it.datacenter).all(|(_, it)| it.is_silent || !it.is_alive())
        })
    }
}

/// How long a lookup waits for a confirmation. With access control, that is long enough to notice a silent server
/// and to ask another one.
pub(crate) fn confirmation_max(cx: &Cx) -> Duration {
    Duration::from_millis(if cx.acl().is_on() { 3_000 } else { 500 })
}

/// Whether most of the servers that are `alive` do not answer the probes of this agent. A member with an old gossip key can
/// keep them alive, by passing on the probes.
pub(crate) fn are_most_silent_in_gossip(alive: usize, silent: usize) -> bool {
    alive < 2 * silent && !bug!(S13)
}
