//! Reads that a client agent answers from its [local views](crate::wire::subscription).

use tribune_acl::Visibility;
use tribune_api::cached::ViewTerms;
use tribune_api::http::Request;
use tribune_api::memory::Purpose;
use tribune_api::plan::{Consistency, Read};
use tribune_base::time::Duration;

use super::{Arrival, Attempt, Step, forward};
use crate::contract::call::Call;
use crate::view::View;
use crate::view::render::{self, Answer, Answers};
use crate::view::shown::{Found, LocalView, LocalViews, Terms};
use crate::wire::rpc::{self, Recipient};
use crate::wire::subscription::Lookup;

impl<A: Answers> Arrival<'_, A> {
    /// Takes the first step of a read at a client agent. `None`: the request is forwarded as it is.
    pub(super) fn read_locally(
        &self,
        request: &Request<'_>,
        read: &mut Read,
        attempt: &mut Attempt,
    ) -> Option<Step> {
        let step = self.ask_view(request, read, attempt);
        step.or_else(|| {
            // The request has waited for a view that is gone.
            let request = attempt.has_waited.then(|| request.to_owned(&self.view.context.node))?;
            let request = request.with_own_zone(&self.view.context);
            let request = rpc::Request::Http(request.for_next("index=0"));
            // Its time may be over, so it gets no more than a blocking query at its end.
            Some(forward(request, Recipient::AnyServer, Duration::from_millis(1)))
        })
    }

    fn ask_view(
        &self,
        request: &Request<'_>,
        read: &mut Read,
        attempt: &mut Attempt,
    ) -> Option<Step> {
        let Self { view, now, .. } = *self;
        let views = view.local_views.as_deref().filter(|_| self.from.is_none())?;
        let ViewTerms { is_cached, max_stale } = ViewTerms::of(request, read, &view.context)?;
        let key = views.key_of(request.token.map(|it| it.digest()), &read.query)?;
        let wait = |read| {
            let (subject, token) = (key.1.clone(), request.token.map(|it| it.owned()));
            Some(Step::Submit(Call::LookUp(Box::new(Lookup { subject, token, read }))))
        };
        let terms = Terms { has_asked: attempt.is_confirmed, max_stale, shows_age: true };
        let (local, grant) = match views.find((view, now), &key, terms) {
            Found::View(local, grant) => (local, grant),
            Found::Later => return wait(None),
            Found::Server => return None,
        };
        let state = local.rows.state();
        if read.waits(state) && !attempt.has_waited {
            // A write beside an unused prefix ends its query, and the view does not have that write.
            let is_signal = read.signal(state).is_some() && !views.is_cut_off();
            return if is_signal { None } else { wait(Some(read.clone())) };
        }
        read.set_time(view.wall(now));
        attempt.accessor = grant.accessor;
        let mut answer = self.answer_from(views, local, read);
        let headers = &mut answer.response.headers;
        if is_cached {
            headers.push(("X-Cache", if attempt.is_miss { "MISS" } else { "HIT" }.to_owned()));
        }
        if is_cached && !attempt.is_miss || views.is_cut_off() {
            headers.push(("Age", views.age(now).as_secs().to_string()));
        }
        Some(Step::Done(answer))
    }

    fn answer_from(&self, views: &LocalViews, local: &LocalView, read: &Read) -> Answer {
        let evaluate = |len_max| local.evaluate(self.view, (&read.query, read.pretty), len_max);
        let Some(evaluation) = self.answers.evaluate_with(read.pretty, evaluate) else {
            return Purpose::Answers.refusal().into();
        };
        // The later pieces of a long list are rendered from the view of the answer.
        let own = evaluation.rest.is_some().then(|| View {
            snapshot: local.rows.state().clone(),
            local_views: None,
            ..self.view.clone()
        });
        let (view, question) =
            (own.as_ref().unwrap_or(self.view), (&read.query, &Visibility::All, read.pretty));
        let mut answer = render::answer(view, self.now, evaluation, question, Consistency::Stale);
        if let Some(meta) = &mut answer.response.meta {
            (meta.known_leader, meta.last_contact) = (views.has_leader(), views.age(self.now));
        }
        answer
    }
}
