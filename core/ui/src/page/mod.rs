//! The pages. Each file has the struct of a page and its HTML.

mod absent;
mod cluster;
mod datacenters;
mod editor;
mod failure;
mod folder;
mod keys;
mod locks;
mod node;
mod nodes;
mod question;
mod search;
mod service;
mod services;
mod value;
mod versions;

pub use absent::Absent;
pub use cluster::{Agents, Cluster, Finding, Leader, RaftLog, Replication, Server};
pub use datacenters::Datacenters;
pub use editor::Editor;
pub use failure::Failure;
pub use folder::{Folder, Found};
pub use keys::{Keys, Pane, Size, TreeRow};
pub use locks::{Lock, Locks, Session};
pub use node::{CheckRow, Node, NodeService};
pub use nodes::{Agent, NodeRow, Nodes, Role};
pub use question::{Field, Question};
pub use search::{Hit, Search};
pub use service::{Instance, Service};
pub use services::{ServiceRow, Services};
pub use value::{Value, as_text};
pub use versions::{Comparison, Restore, Version, Versions};
