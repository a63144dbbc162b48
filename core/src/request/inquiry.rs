//! The steps of an inquiry at a server. It has the request of the write, which says where that went and what form its
//! response has. Its token serves only the audit log: the write may have deleted it, and only its agent knows the lane.

use tribune_acl::Caller;
use tribune_api::acl;
use tribune_api::error::Error;
use tribune_api::http::Request;
use tribune_api::plan::Plan;
use tribune_base::id::{Index, Uuid};
use tribune_base::time::Duration;
use tribune_state::receipt::INQUIRY_MAX;

use crate::contract::call::{Call, inquiry_entry};
use crate::request::access::without_local;
use crate::request::{Arrival, Attempt, Step, forward};
use crate::view::render::Answers;
use crate::wire::rpc::{self, Recipient};
use crate::wire::tracking::Tracking;

impl<A: Answers> Arrival<'_, A> {
    /// The next call for an inquiry about `request`. It may start again, as after [`step`](Self::step).
    ///
    /// # Errors
    ///
    /// The write was not executed, or requests of its kind have no receipts.
    pub fn inquiry(
        &self,
        request: &Request<'_>,
        tracking: Tracking,
        attempt: &mut Attempt,
    ) -> Result<Call, Error> {
        if let Some(call) = self.receive_inquiry(request, attempt)? {
            return Ok(call);
        }
        let (state, context) = (&self.view.snapshot, &*self.view.context);
        let is_across = matches!(self.from, Some(Recipient::Datacenter(_)));
        let is_absent_here = attempt.refusals != 0;
        let token = request.token.map(|it| it.digest());
        let caller = self.view.caller(token, self.now);
        attempt.accessor = caller.and_then(|it| it.accessor).or(attempt.accessor);
        if context.acl.is_on() && attempt.accessor.is_none() && !self.is_confirmed(attempt) {
            return Ok(Call::Confirm(token));
        }
        let request = &Request { token: without_local(state, request.token), ..request.clone() };
        // Before the record, a change went to the configured primary, and left no receipt here.
        let since = state.federation().map(|it| it.position().since);
        let may_lack_receipt = since.is_none_or(|it| self.view.wall(self.now) < it + INQUIRY_MAX);
        let new_id = &mut tracking.ids(Uuid::default);
        let step = match attempt.route_of(request).plan(request, &Caller::UNRESTRICTED, context) {
            Plan::Remote(there) if !is_across => {
                let request = rpc::Request::Http(request.to_owned(&context.node));
                forward(request, Recipient::Datacenter(there.datacenter), Duration::ZERO)
            }
            // The state at the time of the write has decided whether its row is a global one.
            Plan::Acl { change, .. }
                if is_absent_here && change.may_be_global() && may_lack_receipt =>
            {
                self.to_primary(request, context.acl.primary.as_deref(), Duration::ZERO)
            }
            _ if is_absent_here => return Err(Error::NotExecuted),
            Plan::Acl { .. } if !self.is_confirmed(attempt) => Step::Submit(Call::Confirm(None)),
            Plan::Acl { change, pretty } => {
                let now = self.view.wall(self.now);
                let mut server = acl::Server { state, context, now, reset: Index(0), new_id };
                Step::Submit(inquiry_entry(server.recall(*change), pretty))
            }
            Plan::Write(mut write) => {
                write.identify(new_id);
                Step::Submit(inquiry_entry(write.answer, write.pretty))
            }
            Plan::Read(_) | Plan::Remote(_) => return Err(Error::NotExecuted),
            Plan::Answer(_)
            | Plan::Lock(_)
            | Plan::Agent(_)
            | Plan::Download(_)
            | Plan::Status(_)
            | Plan::Pool(_)
            | Plan::Operator { .. }
            | Plan::OtherAgent(_) => return Err(Error::NeedsUpgrade),
        };
        if let Step::Submit(call) = step {
            Ok(tracking.attach(call))
        } else {
            Err(Error::NotExecuted)
        }
    }
}
