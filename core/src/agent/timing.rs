//! When the agent handles an input.

use crate::contract::call::Call;
use crate::contract::input::Input;
use crate::wire::rpc;

pub(super) enum Timing {
    /// In a step, which waits until the agent [acts](super::Agent::is_acting).
    WhileActing,
    /// In a step, also while the agent finds out whether it may act.
    AtOnce,
    /// The agent only records it, and the next step has the consequences.
    BetweenSteps,
}

impl Timing {
    pub(super) const fn of(input: &Input) -> Self {
        match input {
            Input::WallClock(_)
            | Input::Handshake { .. }
            | Input::Denied { .. }
            | Input::ListLimit(_)
            | Input::Missed(_)
            | Input::AnswersChanged(_)
            | Input::Damaged(_) => Self::BetweenSteps,
            Input::Response { .. }
            | Input::Security(_)
            | Input::Request { call: Call::ReloadAcl(_), .. }
            | Input::Call { call: rpc::Call::Meet(_), .. }
            | Input::Hashed(_)
            | Input::CacheSaved(_) => Self::AtOnce,
            Input::Request { .. }
            | Input::Cancel(_)
            | Input::Tolerated(_)
            | Input::DnsUsed
            | Input::Packet { .. }
            | Input::KeyringExecuted { .. }
            | Input::Call { .. }
            | Input::Checked { .. }
            | Input::Engine(_)
            | Input::Saved(_)
            | Input::SaveFailed(_)
            | Input::Stop
            | Input::Unchanged { .. }
            | Input::Rendered(_)
            | Input::Message { .. }
            | Input::CallCancelled(_)
            | Input::ConnectionClosed { .. }
            | Input::SnapshotRead { .. }
            | Input::SnapshotWritten { .. }
            | Input::SnapshotInstalled { .. }
            | Input::Probed(..)
            | Input::SnapshotDamaged { .. }
            | Input::Persisted(_)
            | Input::NoSpace(_)
            | Input::Space
            | Input::SnapshotSaved { .. } => Self::WhileActing,
        }
    }
}
