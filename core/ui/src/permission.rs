//! Which pages and actions the user's token permits. This only selects the controls that a page shows: the
//! request behind each control is checked like any other.

use maud::{Html, html};
use tribune_acl::{Access, Resource};

use crate::action::Action;
use crate::frame::{Frame, Section};

impl Frame<'_> {
    /// The sections in which the user may read something.
    pub fn sections(&self) -> impl Iterator<Item = Section> {
        [Section::Status].into_iter().chain(Section::ALL).filter(|section| {
            section.resources().iter().all(|it| Access::Read <= self.permissions.most(*it, b""))
        })
    }

    /// Whether the user can change the object `name` now.
    pub(crate) fn may_write(&self, resource: Resource, name: impl AsRef<[u8]>) -> bool {
        !self.is_unconfirmed && self.permissions.access(resource, name.as_ref()) == Access::Write
    }

    /// Whether the user can apply an action to the object `name` now. The name of a session is that of its node.
    pub(crate) fn allows(&self, action: Action, name: impl AsRef<[u8]>) -> bool {
        let (name, permissions) = (name.as_ref(), &self.permissions);
        let to = |resource| permissions.access(resource, name);
        let access = match action {
            Action::MaintenanceOn | Action::MaintenanceOff if self.section == Section::Nodes => {
                to(Resource::Node)
            }
            Action::MaintenanceOn | Action::MaintenanceOff | Action::Deregister => {
                to(Resource::Service)
            }
            Action::RemoveNode => to(Resource::Node).min(to(Resource::Operator)),
            Action::EndSessions => to(Resource::Session),
            Action::Transfer | Action::RemoveServer | Action::Autopilot => to(Resource::Operator),
            Action::CreateKey => permissions.most(Resource::Key, name),
            Action::DeleteFolder => permissions.least(Resource::Key, name),
            Action::CopyKey | Action::DeleteKey => to(Resource::Key),
            Action::DeleteAcl => to(Resource::Acl),
        };
        !self.is_unconfirmed && access == Access::Write
    }

    /// The buttons for those `actions` that the user can apply to the object `name`.
    pub(crate) fn buttons(&self, actions: &[Action], name: impl AsRef<[u8]>) -> Vec<Html> {
        actions.iter().filter(|it| self.allows(**it, &name)).map(|it| it.button()).collect()
    }

    /// The text of an empty list. It is `usual`, unless the token may be the reason.
    pub(crate) fn empty(&self, usual: Html) -> Html {
        let resources = self.section.resources();
        if self.permissions.reads_all(resources) {
            return usual;
        }
        html! {
            div.empty {
                h2 { "No " (self.section.object()) " that you may see" }
                p {
                    "This page shows only those for which your token has "
                    @for (n, it) in resources.iter().enumerate() {
                        @if n != 0 { " and " } code { (it.name()) ":read" }
                    }
                    "."
                }
                a.button.main href=(self.links.sign_in("")) { "Sign in" }
            }
        }
    }
}

impl Section {
    /// The resources that the user must be allowed to read to see an object of the section.
    const fn resources(self) -> &'static [Resource] {
        match self {
            Self::Services => &[Resource::Service, Resource::Node],
            Self::Nodes => &[Resource::Node],
            Self::Keys | Self::Flags => &[Resource::Key],
            Self::Locks => &[Resource::Session],
            Self::Cluster => &[Resource::Operator],
            Self::Access => &[Resource::Acl],
            Self::Status | Self::Datacenters => &[],
        }
    }
}
