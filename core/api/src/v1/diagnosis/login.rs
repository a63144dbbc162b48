//! Auth methods with which no client can log in.

use tribune_base::time::{Duration, Instant};
use tribune_state::acl::{Body, Kind};

use super::Severity::Warning;
use super::{Finding, Journal};
use crate::plan::Context;
use crate::v1::acl::draft::credential_field;
use crate::v1::agent::ServerStats;

impl Journal {
    /// A credential was verified, or its issuer has failed with this error.
    pub fn on_login(&mut self, now: Instant, method: &str, error: Option<&str>) {
        let name = method.to_ascii_lowercase();
        self.issuer_errors.retain(|other, it| *other != name && now.since(it.0) <= AGE_MAX);
        self.issuer_errors.extend(error.map(|it| (name, (now, it.to_owned()))));
    }

    /// The findings of a server about its auth methods.
    pub fn logins(&self, now: Instant, server: &ServerStats, context: &Context) -> Vec<Finding> {
        let findings = server.state.all().acl_rows_of(Kind::AuthMethod).filter_map(|row| {
            let (name, Body::AuthMethod(method)) = (&row.name, &row.body) else { return None };
            // A follower may be waiting for a new key.
            if server.leads && method.needs_credential() && context.reveal_credential(row.id, method).is_none() {
                let field = credential_field(method);
                let problem = format!("The {field} of the auth method {name} is encrypted with another cluster key.");
                let advice = "Give the method its whole configuration again, with `tribune acl auth-method update`.";
                return Some(Warning.finding("login_failed", name, problem, advice));
            }
            let failure = self.issuer_errors.get(&name.to_ascii_lowercase());
            let (_, reason) = failure.filter(|it| now.since(it.0) <= AGE_MAX)?;
            let problem = format!("The last login with {name} at {} has failed: {reason}.", context.node);
            let advice = "Check the issuer, its CA and the method's secret. This ends with the next login there, or after 15 minutes.";
            Some(Warning.finding("login_failed", name, problem, advice))
        });
        findings.collect()
    }
}

const AGE_MAX: Duration = Duration::from_mins(15);
