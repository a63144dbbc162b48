//! The pages. Each file has the struct of a page and its HTML.

mod absent;
mod acl;
mod acl_list;
mod acl_object;
mod cluster;
mod consumers;
mod datacenters;
mod editor;
mod failure;
mod flags;
mod folder;
mod instance;
mod instances;
mod keys;
mod locks;
mod node;
mod nodes;
mod question;
mod rollback;
mod search;
mod service;
mod services;
mod status;
mod value;
mod versions;

pub use absent::Absent;
pub use acl::{AclEditor, AclKind, AclOff, Fact};
pub use acl_list::{AclList, AclRow};
pub use acl_object::{AccessTest, AclObject, Verdict};
pub use cluster::{Agents, Cluster, Finding, Leader, RaftLog, Replication, Server};
pub use consumers::{Consumer, ConsumerList, Consumers};
pub use datacenters::Datacenters;
pub use editor::Editor;
pub use failure::Failure;
pub use flags::{FlagDetails, FlagKind, FlagRow, Flags, FlagsWithDetails, KillSwitch, Tried};
pub use folder::{Folder, FolderPage, Found, Preview, suggests_secret};
pub use instance::InstanceDetails;
pub use instances::{InstanceGroup, InstanceState, Instances};
pub use keys::{Keys, Pane, Size, TreeRow};
pub use locks::{Lock, Locks, Session};
pub use node::{CheckRow, Node, NodeService};
pub use nodes::{Agent, NodeRow, Nodes, NodesWithHealth, Role};
pub use question::{Field, Question};
pub use rollback::{KeyChange, RollbackPage};
pub use search::{Hit, Search};
#[doc(hidden)]
pub use service::{FilteredService, Placement};
pub use service::{Instance, Service};
pub use services::{ServiceRow, Services};
#[doc(hidden)]
pub use status::{ChangedKey, Status, StatusLine};
pub use value::{Value, as_text};
pub use versions::{Comparison, Restore, Version, Versions};
