//! The member tags with those settings of a server that a leader stores for the whole datacenter.

use tribune_acl::Access;
use tribune_api::acl;
use tribune_api::plan::Context;
use tribune_base::cbor;
use tribune_base::hash::fnv1a;
use tribune_state::history::HEALTH_MAX;

use crate::wire::server_tags::ORDERS_WRITES_TAG;

/// One of these settings.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Setting {
    AclMode,
    AclDefault,
    KvHistory,
    HealthHistory,
    MassFailure,
}

/// A text for each [`Setting`] of a server. Equal settings have equal texts.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct SettingTags([Option<Box<str>>; Setting::ALL.len()]);

impl Setting {
    pub(crate) const ALL: [Self; 5] =
        [Self::AclMode, Self::AclDefault, Self::KvHistory, Self::HealthHistory, Self::MassFailure];

    /// Its name in the configuration.
    pub(crate) const fn key(self) -> &'static str {
        match self {
            Self::AclMode => "acl.enabled or acl.mode",
            Self::AclDefault => "acl.default_policy",
            Self::KvHistory => "kv_history",
            Self::HealthHistory => "limits.health_history",
            Self::MassFailure => "mass_failure",
        }
    }
}

impl SettingTags {
    /// Reads them from all tags of a server.
    pub(crate) fn read<'a>(tag: impl Fn(&str) -> Option<&'a str>) -> Self {
        // A release with that tag announces each setting that is set.
        let unset = tag(ORDERS_WRITES_TAG).map(|_| "");
        let value = |setting| match setting {
            Setting::AclMode => match tag(POSTPONED_MODE_TAG).or_else(|| tag(MODE_TAG)) {
                None | Some(OFF) => Some(OFF),
                Some(PERMISSIVE) => Some(PERMISSIVE),
                Some(_) => Some(ENFORCING),
            },
            Setting::AclDefault if tag(MODE_TAG) == Some(CLOSED) => Some(CLOSED),
            Setting::AclDefault => tag(ACL_DEFAULT_TAG).or(unset),
            Setting::KvHistory => tag(KV_HISTORY_TAG).or(unset),
            Setting::HealthHistory => tag(HEALTH_HISTORY_TAG).or(unset),
            Setting::MassFailure => tag(MASS_FAILURE_TAG).or(unset),
        };
        Self(Setting::ALL.map(|it| value(it).map(Box::from)))
    }

    /// `None`: the server has an earlier release, which does not announce it.
    pub(crate) fn get(&self, setting: Setting) -> Option<&str> {
        self.0[setting as usize].as_deref()
    }
}

/// The tags of a server with these settings.
pub(crate) fn of(context: &Context) -> impl Iterator<Item = (&'static str, String)> {
    let hash = |bytes: &[u8]| format!("{:x}", fnv1a(bytes));
    let rules = context.kv_history.clone().map(|mut rules| {
        rules.sort_by(|a, b| a.prefix.cmp(&b.prefix));
        hash(&cbor::encode(&rules))
    });
    let health_max = context.health_history_max;
    let tags = [
        (ACL_DEFAULT_TAG, acl_default(&context.acl).map(str::to_owned)),
        (POSTPONED_MODE_TAG, postponed_mode(&context.acl).map(str::to_owned)),
        (KV_HISTORY_TAG, rules),
        (HEALTH_HISTORY_TAG, (health_max != HEALTH_MAX).then(|| health_max.to_string())),
        (MASS_FAILURE_TAG, context.mass_failure.map(|it| hash(&cbor::encode(&it)))),
    ];
    tags.into_iter().filter_map(|(name, value)| Some((name, value?)))
}

/// The default policy that a server has set, unless [`MODE_TAG`] shows it.
pub(crate) fn acl_default(settings: &acl::Settings) -> Option<&'static str> {
    let default = settings.own_default().filter(|_| !settings.is_closed())?;
    Some(if default == Access::Deny { CLOSED } else { "allow" })
}

/// The mode that a server asks for, while [`MODE_TAG`] shows that of its datacenter.
pub(crate) fn postponed_mode(settings: &acl::Settings) -> Option<&'static str> {
    settings.postponed_mode.map(|it| if it == acl::Mode::Off { OFF } else { PERMISSIVE })
}

pub(crate) const ENFORCING: &str = "enforcing";
const OFF: &str = "off";

const POSTPONED_MODE_TAG: &str = "acl_postponed";
const ACL_DEFAULT_TAG: &str = "acl_default";
const KV_HISTORY_TAG: &str = "kv_history";
const HEALTH_HISTORY_TAG: &str = "health_history";
const MASS_FAILURE_TAG: &str = "mass_failure";

/// The member tag of a server with access control, and two of its values.
pub(crate) const MODE_TAG: &str = "acl_mode";

pub(crate) const PERMISSIVE: &str = "permissive";

pub(crate) const CLOSED: &str = "deny";
