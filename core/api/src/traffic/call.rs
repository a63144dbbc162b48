//! The requests about traffic, their permissions and their responses.

use serde::Serialize;
use tribune_acl::{Access, Caller, Needs, Resource};
use tribune_base::time::Duration;
use tribune_state::Snapshot;
use tribune_state::catalog::SERF_HEALTH;

use super::answer::Viewer;
use super::report::Question;
use super::survey::Survey;
use crate::ask::Ask;
use crate::evaluate::QueryContext;
use crate::limits::Steps;
use crate::plan::{Context, Plan, Remote};
use crate::v1::agent::{AgentCall, at_agent};
use crate::v1::coordinate::Coordinates;
use crate::v1::ui::ConsumersPage;
use crate::wire::error::Error;
use crate::wire::http::Response;
use crate::wire::json::NO_ROOM;
use crate::wire::pretty;

/// A request about traffic. The process answers it, because the agent does not see most requests.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TrafficCall {
    /// `None`: the load of this agent, without a survey.
    question: Option<Question>,
    form: Form,
}

#[derive(Clone, Debug, Eq, PartialEq)]
enum Form {
    Json { pretty: bool },
    Page(ConsumersPage),
}

/// The plan for the load of one agent.
pub(crate) fn plan_agent(ask: &Ask<'_>) -> Result<Plan, Error> {
    let call = TrafficCall { question: None, form: Form::Json { pretty: ask.pretty() } };
    let here = at_agent(ask, Plan::Agent(AgentCall::Traffic(Box::new(call))));
    Ok(ask.other_datacenter("").unwrap_or(here))
}

/// The plan for a question to all agents.
pub(crate) fn plan_survey(ask: &Ask<'_>, question: Question) -> Result<Plan, Error> {
    let plan = survey(question, Form::Json { pretty: ask.pretty() });
    Ok(ask.other_datacenter("").map_or(plan, with_time_for_survey))
}

/// The same for a page of the web interface in `datacenter`.
pub(crate) fn plan_page(
    ask: &Ask<'_>,
    datacenter: &str,
    question: Question,
    page: ConsumersPage,
) -> Plan {
    let plan = survey(question, Form::Page(page));
    ask.other_datacenter(datacenter).map_or(plan, with_time_for_survey)
}

fn survey(question: Question, form: Form) -> Plan {
    Plan::Agent(AgentCall::Traffic(Box::new(TrafficCall { question: Some(question), form })))
}

fn with_time_for_survey(plan: Plan) -> Plan {
    let Plan::Remote(there) = plan else { return plan };
    Plan::Remote(Remote { wait: TrafficCall::WAIT, ..there })
}

impl TrafficCall {
    /// How long a server asks its agents at most.
    pub const SURVEY_MAX: Duration = Duration::from_secs(30);

    /// How long another agent waits for that server.
    pub(crate) const WAIT: Duration = Duration::from_secs(40);

    /// What a server asks the agents. `None`: the request is about this agent alone.
    pub const fn question(&self) -> Option<&Question> {
        self.question.as_ref()
    }

    /// Whether the response goes without a survey. A page that is only viewed must not question a large fleet.
    pub fn skips_survey(&self, state: &Snapshot) -> bool {
        matches!(&self.form, Form::Page(page) if page.is_automatic)
            && state.all().checks_with_id(SERF_HEALTH).nth(AUTOMATIC_AGENTS_MAX).is_some()
    }

    pub(crate) fn needs(&self, needs: &mut Needs<'_>) {
        match &self.question {
            // The answer is filtered, and has no callers.
            Some(Question::Refusals) => return,
            Some(Question::Service(name)) => needs.read(Resource::Service, name),
            Some(Question::Keys(prefix)) => {
                needs.all_below(Resource::Key, prefix.as_bytes(), Access::Read);
            }
            Some(Question::Top) | None => {}
        }
        needs.read(Resource::Operator, "");
    }

    /// The response with a survey and its age. Without one, it is [skipped](Self::skips_survey).
    pub fn response(
        &self,
        survey: Option<(&Survey, Duration)>,
        caller: &Caller,
        state: &Snapshot,
        coordinates: &Coordinates,
        context: &Context,
    ) -> Response {
        let viewer = Viewer { permissions: &caller.permissions, state };
        match (&self.form, survey) {
            (Form::Page(page), _) => {
                let (visibility, steps) = (caller.visibility(), Steps::unlimited());
                let cx = QueryContext::new(state.reader(&visibility), coordinates, context, &steps);
                page.response(survey.map(|(it, age)| it.consumers(age, viewer)).as_ref(), &cx)
            }
            (Form::Json { pretty }, Some((survey, age))) => match survey.question {
                Question::Top => json(&survey.top(age, viewer), *pretty),
                Question::Service(_) | Question::Keys(_) => {
                    json(&survey.consumers(age, viewer), *pretty)
                }
                Question::Refusals => json(&survey.refusals(viewer), *pretty),
            },
            (Form::Json { .. }, None) => Error::NotReady.into(),
        }
    }
}

fn json(answer: &impl Serialize, is_pretty: bool) -> Response {
    let text = serde_json::to_vec(answer).expect("an answer has only texts and numbers");
    let text = if is_pretty { pretty::indent(&text) } else { Some(text) };
    text.map_or_else(|| NO_ROOM.into(), |it| Response::json(200, it))
}

/// Up to this number of agents, a page asks for its consumers when it is opened.
const AUTOMATIC_AGENTS_MAX: usize = 200;
