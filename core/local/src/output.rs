//! The outputs of [`LocalServices`](crate::LocalServices), and the types of their completions.

use bytes::Bytes;
use tribune_base::time::Duration;
use tribune_state::{Check, Command, Node, Service, Status};

use crate::container::{self, engine};
use crate::definition::CheckSpec;

/// An action for the caller.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Run a check, then call [`LocalServices::checked`](crate::LocalServices::checked) with the result. A
    /// check that takes longer than `timeout` is critical.
    RunCheck {
        /// The id of the check, for logs.
        check: String,
        /// The number to pass to [`LocalServices::checked`](crate::LocalServices::checked).
        run: RunId,
        /// The kind of check and its arguments.
        spec: CheckSpec,
        /// The maximum duration.
        timeout: Duration,
    },

    /// Stop a run, because its result is no longer needed. The agent ignores a result that still arrives.
    StopCheck {
        /// The run to stop.
        run: RunId,
    },

    /// Write these files in the data directory, then call
    /// [`LocalServices::saved`](crate::LocalServices::saved). The next `Save` comes after that.
    Save {
        /// The number to pass to [`LocalServices::saved`](crate::LocalServices::saved).
        seq: ChangeSeq,
        /// Relative paths and the new contents. `None` removes the file.
        writes: Vec<(String, Option<Bytes>)>,
    },

    /// Commit these commands in their order, then call
    /// [`LocalServices::synced`](crate::LocalServices::synced). The next exchange with the catalog starts
    /// after that.
    Sync {
        /// The number to pass to [`LocalServices::synced`](crate::LocalServices::synced).
        id: SyncId,
        /// Changes of this node's rows.
        commands: Vec<Command>,
    },

    /// Read the current rows of this node, then call
    /// [`LocalServices::catalog_read`](crate::LocalServices::catalog_read), or
    /// [`LocalServices::synced`](crate::LocalServices::synced) if that failed.
    ReadCatalog {
        /// The number to pass to that method.
        id: SyncId,
    },

    /// Ask the engine of containers, then call [`LocalServices::on_engine`](crate::LocalServices::on_engine).
    Engine(engine::Request),

    /// Report an event to the operator.
    Event(Event),
}

/// Identifies one run of a check.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct RunId(pub u64);

/// The number of a change of the agent's services and checks.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct ChangeSeq(pub u64);

/// Identifies an exchange with the catalog. There is at most one at a time.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct SyncId(pub u64);

/// The result of a check.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CheckOutcome {
    /// The status: passing, warning or critical.
    pub status: Status,
    /// A text for people. The agent truncates it to the limit of the check.
    pub output: String,
}

/// The commands could not be committed, or the rows could not be read: there was no leader, no server or no
/// response in time. The commands may still have been committed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("no server could be reached that knows a leader")]
pub struct SyncFailed;

/// The rows of this node in the catalog.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CatalogRows {
    /// The node itself, if the catalog has it.
    pub node: Option<Node>,
    /// The services of the node.
    pub services: Vec<Service>,
    /// The checks of the node.
    pub checks: Vec<Check>,
}

/// A file that the agent finds when it starts.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PersistedFile {
    /// The path in the data directory, as in [`Output::Save`].
    pub name: String,
    /// The contents.
    pub bytes: Bytes,
    /// The time since it was written.
    pub age: Duration,
}

/// Whether a change is on disk and in the catalog.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Settled {
    /// The change survives a restart of the agent. Always true if it needs no file.
    pub saved: bool,
    /// The catalog has the change, or has refused it.
    pub synced: bool,
}

/// An event for the operator.
#[derive(Clone, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // The names of the fields explain them.
pub enum Event {
    /// The interval of a check was below the minimum, and was raised to it.
    IntervalRaised { check: String, from: Duration, to: Duration },
    /// The time after which a critical service is deregistered was below the minimum, and was raised to it.
    DeregisterAfterRaised { check: String, from: Duration, to: Duration },
    /// A check has replaced one with the same id, whose service has lost it. The empty id stands for the node.
    CheckMoved { check: String, from: String, to: String },
    /// The status of a check has changed, or a check that started as critical has its first output.
    StatusChanged { check: String, from: Status, to: Status, output: String },
    /// A new service has a name that is not one DNS label.
    NotInDns { service: String },
    /// A service was critical for too long, and was deregistered.
    Reaped { service: String, check: String },
    /// A file could not be read. It stays where it is.
    FileSkipped { name: String, reason: String },
    /// A file was removed, because the configuration defines the same service or check, because its service
    /// or check no longer exists, or because its report has expired.
    FilePurged { name: String },
    /// A definition in the configuration or in a file was refused.
    DefinitionRefused { id: String, reason: String },
    /// The agent has taken over the tags of a service from the catalog, because the service allows that.
    TagsAdopted { service: String },
    /// The catalog had a service that is not registered with this agent. The agent removes it there.
    ServiceForgotten { service: String },
    /// The catalog had a check that is not registered with this agent. The agent removes it there.
    CheckForgotten { check: String },
    /// The catalog could not be reached. The agent tries again after this time.
    SyncFailed { retry_after: Duration },
    /// The catalog refused a change. The agent tries again after the next full comparison.
    SyncRefused { what: String, reason: String },
    /// Something has happened to the containers.
    Container(container::Notice),
}
