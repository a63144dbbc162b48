//! The data and the settings from which questions are answered.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use tribune_acl::Caller;
use tribune_api::acl::Credential;
use tribune_api::dns::{self, Config, Question, Rcode};
use tribune_base::rng::Rng;
use tribune_core::Input;
use tribune_core::View;
use tribune_core::request::dns::{Attempt, answer_for};
use tribune_state::excerpt::Subject;

use super::recursor::Recursion;
use super::settings::Settings;
use crate::handle::AgentHandle;

/// The data and the settings that answers depend on.
pub trait Source: Send + Sync + 'static {
    /// Returns the newest data, or `None` if it is not fresh enough or lacks the token. With `allow_stale`,
    /// it may be older than that of the leader.
    fn view(&self, allow_stale: bool) -> Option<DnsView>;

    /// Returns the current settings.
    fn config(&self) -> Arc<Config>;

    /// Answers a question from the newest data.
    fn answer(&self, question: &Question<'_>, config: &Config, rng: &mut Rng) -> dns::Answer {
        let Some(DnsView { view, caller, now_unix }) = self.view(config.allow_stale) else {
            return dns::unavailable(question, config);
        };
        answer_for(&caller, (&view, now_unix), question, config, rng).answer
    }

    /// Returns the agent that this source belongs to. It forwards questions to other agents.
    fn agent(&self) -> Option<&AgentHandle> {
        None
    }

    /// Returns how far the questions have come that this source answers.
    fn attempt(&self) -> &Attempt {
        static FIRST: Attempt = Attempt::FIRST;
        &FIRST
    }

    /// Returns the token with which questions are answered. `None`: the anonymous one.
    fn token<'a>(&'a self, view: &'a View) -> Option<&'a Credential> {
        self.attempt().token(view)
    }

    /// Returns the client for recursors, if there is one.
    fn recursion(&self) -> Option<&Arc<Recursion>> {
        None
    }
}

/// The data for the answer to one question.
#[derive(Clone, Debug)]
pub struct DnsView {
    /// The catalog and the network coordinates of nodes.
    pub view: Arc<View>,
    /// The holder of the token for DNS.
    pub caller: Caller,
    /// The seconds since 1970, which are the serial number of the zone.
    pub now_unix: u64,
}

/// The newest view of an agent, as a [`Source`].
#[derive(Clone, Debug)]
pub struct Catalog {
    agent: AgentHandle,
    settings: Settings,
    recursion: Option<Arc<Recursion>>,
    attempt: Attempt,
    /// For the source of a listener: whether [`Input::DnsUsed`] was reported.
    is_used: Option<Arc<AtomicBool>>,
}

impl Catalog {
    /// Returns the source of `agent`. Without `recursion`, questions about other zones are not answered.
    pub fn new(agent: AgentHandle, settings: Settings, recursion: Option<Arc<Recursion>>) -> Self {
        Self { agent, settings, recursion, attempt: Attempt::FIRST, is_used: Some(Arc::default()) }
    }

    /// Returns the source for one attempt of a question.
    pub(super) fn at(agent: &AgentHandle, config: Arc<Config>, attempt: Attempt) -> Arc<Self> {
        let settings = Settings(Arc::new(ArcSwap::new(config)));
        Arc::new(Self { agent: agent.clone(), settings, recursion: None, attempt, is_used: None })
    }
}

impl Source for Catalog {
    fn view(&self, allow_stale: bool) -> Option<DnsView> {
        let (view, now) = self.agent.leased_view();
        let max_stale = || self.settings.0.load().max_stale;
        let caller = self.attempt.caller(&view, now, allow_stale, max_stale)?;
        Some(DnsView { view: Arc::clone(&view), caller, now_unix: view.wall(now).0 / 1_000 })
    }

    fn answer(&self, question: &Question<'_>, config: &Config, rng: &mut Rng) -> dns::Answer {
        let view = self.agent.view();
        let step = self.attempt.step((&view, self.agent.now()), question, config, rng);
        if step.answer.rcode == Rcode::NxDomain
            && let dns::Source::Excerpt(Subject::Service(name)) = dns::source(question, config)
        {
            self.agent.on_missed(&view, name);
        }
        if let Some(is_used) = self.is_used.as_ref().filter(|it| !it.load(Ordering::Relaxed))
            && let dns::Source::Excerpt(_) = dns::source(question, config)
        {
            is_used.store(true, Ordering::Relaxed);
            self.agent.report(Input::DnsUsed);
        }
        if let Some(text) = step.tolerated {
            self.agent.tolerate(text);
        }
        step.answer
    }

    fn attempt(&self) -> &Attempt {
        &self.attempt
    }

    fn config(&self) -> Arc<Config> {
        self.settings.get()
    }

    fn agent(&self) -> Option<&AgentHandle> {
        Some(&self.agent)
    }

    fn recursion(&self) -> Option<&Arc<Recursion>> {
        self.recursion.as_ref()
    }
}
