//! `?prefer-zone`: an HTTP client asks for the instances that a caller in its zone should use.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tribune_state::Locality;

use crate::ask::Ask;
use crate::plan::Context;
use crate::wire::http::OwnedRequest;
use crate::wire::parameter::pairs;

impl Ask<'_> {
    /// Where the client is, if it prefers that zone. Without a name, it is where the agent is that it has asked.
    pub(crate) fn preferred_zone(&self) -> Option<Locality> {
        let named = Locality::new(self.param(REGION).unwrap_or_default(), self.param(ZONE)?);
        let is_own_client = self.request.agent.is_none();
        named.or_else(|| self.context.locality.clone().filter(|_| is_own_client))
    }
}

impl OwnedRequest {
    /// Names the zone of this agent in a client's request that prefers it, because the next agent does not know it.
    #[must_use]
    pub fn with_own_zone(mut self, context: &Context) -> Self {
        let Some(Locality { region, zone }) = &context.locality else { return self };
        let value = |name| pairs(&self.query).find(|it| it.0 == name).map(|it| it.1);
        if value(ZONE) == Some("") && value(REGION).is_none_or(str::is_empty) {
            let [region, zone] = [region, zone].map(|it| utf8_percent_encode(it, NON_ALPHANUMERIC));
            // The first value of a parameter counts.
            self.query = format!("{ZONE}={zone}&{REGION}={region}&{}", self.query);
        }
        self
    }
}

const ZONE: &str = "prefer-zone";
const REGION: &str = "prefer-region";
