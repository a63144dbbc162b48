//! Names the stored policies that earlier releases have read differently.

use std::time::Duration;

use tracing::warn;
use tribune_acl::Rules;
use tribune_base::id::Index;
use tribune_io::handle::AgentHandle;
use tribune_state::acl::{Body, Kind};

/// Examines each policy once, as long as the future is polled. Policies also arrive later, with a backup or from
/// another datacenter.
pub(super) async fn report(agent: AgentHandle) {
    let mut examined = Index(0);
    loop {
        tokio::time::sleep(INTERVAL).await;
        let view = agent.view();
        let policies = view.snapshot.all().acl_rows_of(Kind::Policy);
        for row in policies.filter(|it| examined < it.modify) {
            let Body::Policy(policy) = &row.body else { continue };
            if !Rules::had_other_meaning(&policy.rules) {
                continue;
            }
            let now = match Rules::parse(&policy.rules) {
                Ok(_) => "All of them apply now".to_owned(),
                Err(error) => format!("Its tokens are refused until you correct it: {error}"),
            };
            warn!(
                policy = row.name,
                "a policy repeats a name, and earlier releases ignored some of its rules. {now}"
            );
        }
        examined = view.snapshot.index();
    }
}

const INTERVAL: Duration = Duration::from_secs(2);
