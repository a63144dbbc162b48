//! `/v1/peerings`: Tribune has no peering, so the list is empty.

use tribune_acl::{Needs, Resource};
use tribune_state::{Topic, autopilot};

use crate::endpoint::Endpoint;
use crate::evaluate::{Answer, Evaluate, QueryContext};
use crate::plan::Context;
use crate::wire::error::Error;
use crate::wire::http::Method::Get;
use crate::wire::json::{Json, Raw};

pub(crate) const ENDPOINTS: &[Endpoint] = &[Get.at("/v1/peerings", |ask| ask.read(Query))];

/// The query for all peerings. It blocks like others, because clients repeat it without a pause.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Query;

impl Evaluate for Query {
    /// The answer never changes, so any quiet topic will do.
    fn topic(&self) -> Topic {
        autopilot::Topic.into()
    }

    fn needs(&self, _: &Context, needs: &mut Needs<'_>) {
        needs.read(Resource::Peering, "");
    }

    fn evaluate(&self, _: &QueryContext<'_>) -> Result<Answer, Error> {
        Ok(Json::of(&Raw("[]")).into())
    }

    fn is_discovery(&self) -> bool {
        false
    }
}
