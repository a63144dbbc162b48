//! The instances that read the keys of a folder.

use std::collections::BTreeMap;

use maud::{Html, html};

use crate::component::{section, shortened, with_code};

/// The instances of `tribune env` and `tribune template` that report on a folder.
#[derive(Clone, Debug, Default)]
pub struct Instances {
    /// The instances by what they report.
    pub groups: BTreeMap<InstanceState, InstanceGroup>,
    /// Whether there are more reports than a page reads.
    pub is_incomplete: bool,
}

/// What an instance reports.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct InstanceState {
    /// The name after `-report`.
    pub application: String,
    /// The word of `tribune delivery status`.
    pub state: String,
    /// Whether the instance no longer runs.
    pub has_ended: bool,
    /// The digest of the keys that it has last applied. Empty: none.
    pub version: String,
    /// Why it waits or has failed.
    pub reason: String,
}

/// Instances in the same state.
#[derive(Clone, Debug, Default)]
pub struct InstanceGroup {
    /// Their names.
    pub ids: Vec<String>,
    /// An index at which the keys had their version.
    pub index: u64,
}

const GROUPS_MAX: usize = 100;
const IDS_MAX: usize = 20;

impl Instances {
    pub(super) fn content(&self) -> Html {
        let table = html! {
            table {
                thead { tr { th { "Application" } th { "State" } th { "Instances" } th.w2 { "Version" } th.w3.r { "Index" } } }
                @for (state, group) in self.groups.iter().take(GROUPS_MAX) { (state.row(group)) }
            }
            @if self.is_incomplete || GROUPS_MAX < self.groups.len() {
                p.page { "There are more reports. " code { "tribune delivery status NAME" } " lists all of an application." }
            }
        };
        html! { @if self.is_incomplete || !self.groups.is_empty() { (section("instances", "Instances that read these keys", &table)) } }
    }
}

impl InstanceState {
    fn row(&self, InstanceGroup { ids, index }: &InstanceGroup) -> Html {
        let symbol = match &*self.state {
            "applied" => "s pass",
            "failed" => "s crit",
            "unknown" => "s none",
            _ => "s warn",
        };
        html! {
            tbody {
                tr {
                    td.fill { (self.application) }
                    td { span class=(symbol) aria-hidden="true" {} " " (ids.len()) " " (self.state) }
                    td.fill.change {
                        (ids[..ids.len().min(IDS_MAX)].join(", "))
                        @if IDS_MAX < ids.len() { " and " (ids.len() - IDS_MAX) " more" }
                        @if self.has_ended { " " span.tag { "ended" } }
                        @if !self.reason.is_empty() { p.soft { (with_code(shortened(&self.reason, 4))) } }
                    }
                    td.w2.soft { code { (self.version) } }
                    td.w3.r.soft { @if *index != 0 { (index) } }
                }
            }
        }
    }
}
