//! Draws the requests of users.

use tribune_api::acl::Mode;
use tribune_base::id::{Index, Uuid};
use tribune_base::time::Duration;
use tribune_state::acl::{Kind, READ_ONLY};

use super::request::{
    AGENT_SERVICES, Action, Change, KEYS, NODES, PREFIXES, QUERIES, Request, SERVICES, Token,
};
use super::{Access, AccessEvent};
use crate::choice::SeededChoice;

impl Access {
    /// Returns a request, or the same read with two tokens, which must not share their answers.
    pub(super) fn draw_requests(&mut self, given: Option<Token>) -> Vec<Request> {
        let host = self.choice.below(self.agents.len() as u64) as usize;
        let own = self.agents[host].datacenter;
        let mut request = Request {
            serial: 0,
            host,
            datacenter: own,
            token: given.or_else(|| self.draw_token()),
            action: self.draw_action(host),
            consistency: "",
            max_stale: None,
            blocks: false,
            sent: self.now(),
            indexes: self.indexes(),
            may_be_permissive: self.agents.iter().any(|it| it.mode == Mode::Permissive),
            oldest: Index(u64::MAX),
            sources: Vec::new(),
            is_committed: false,
            verdicts_after_rebuild: Vec::new(),
        };
        if given.is_none() && self.has_tokens() && self.choice.permille(250) {
            self.draw_change(&mut request);
        }
        let action = &request.action;
        if self.has_secondary()
            && (action.is_write() || action.may_block() || matches!(action, Action::Dns(_)))
            && self.choice.permille(200)
        {
            request.datacenter = 1 - own;
        }
        if let Action::Dns(_) = action {
            request.token =
                request.token.or_else(|| self.has_tokens().then(|| Token::for_dns(host)));
            request.consistency = self.choice.pick(&["", "stale", "stale"]);
            request.max_stale = self.choice.pick(&[None, Some(Duration::from_millis(50))]);
        } else if let Action::Changes(_) = action {
            request.consistency = "stale";
        } else if action.may_block() {
            request.consistency = self.choice.pick(&["", "", "stale", "stale", "consistent"]);
            request.blocks = self.choice.permille(500);
            if self.choice.permille(400) {
                return vec![Request { token: self.draw_token(), ..request.clone() }, request];
            }
        }
        vec![request]
    }

    /// Returns the events after a successful request. A change is tried at once, before all servers know it.
    pub(super) fn draw_sequel(&mut self, serial: usize) -> Vec<(Duration, AccessEvent)> {
        let Action::Manage(Change { token, .. }) = self.requests[serial].action else {
            return Vec::new();
        };
        let token = token.or_else(|| self.draw_token());
        let crash = (!self.is_calm && self.choice.permille(200))
            .then_some((Duration::ZERO, AccessEvent::CrashLeader));
        let request =
            |max| (self.choice.up_to(Duration::from_millis(max)), AccessEvent::Request(token));
        crash.into_iter().chain([1, 20, 200].map(request)).collect()
    }

    /// Returns a token. Most are valid, but some are deleted or not yet created.
    fn draw_token(&mut self) -> Option<Token> {
        let mut draw =
            || (self.choice.below(self.homes.len() as u64 + 1) as usize).checked_sub(1).map(Token);
        let (first, second) = (draw(), draw());
        let exists =
            |it: Token| self.newest(0).all().acl_row((Kind::Token, it.accessor())).is_some();
        if first.is_none_or(exists) { first } else { second }.filter(|_| self.has_tokens())
    }

    fn draw_action(&mut self, host: usize) -> Action {
        let datacenter = self.agents[host].datacenter;
        let (index, has_tokens) = (self.newest(datacenter).index(), self.has_tokens());
        let (queries, choice) =
            (QUERIES.len() - usize::from(!self.has_secondary()), &mut self.choice);
        let (key, prefix, service) =
            (choice.pick(&KEYS), choice.pick(&PREFIXES), choice.pick(&SERVICES));
        let query = choice.below(queries as u64) as usize;
        match choice.below(23) {
            0 | 1 => Action::Get(key),
            2..=4 => Action::List(prefix),
            5 => Action::Changes(Index(index.0.saturating_sub(choice.below(8)).max(2))),
            6 | 7 => Action::Health(service),
            8 | 21 | 22 => Action::Dns(service),
            9..=11 => Action::Execute(query),
            12 if has_tokens && choice.permille(500) => Action::Tokens,
            12 => Action::Define(query),
            13 => Action::Version(self.agents[host].name.clone()),
            14 => Action::RegisterAtAgent(choice.pick(&AGENT_SERVICES)),
            15 => Action::DeleteTree(prefix),
            16 => Action::Register(choice.pick(&NODES), service),
            17 | 18 => Action::SetBoth(choice.pick(&KEYS[..2]), choice.pick(&KEYS[2..])),
            _ => Action::Set(key),
        }
    }

    /// Turns a request into the change of a token, policy or role.
    fn draw_change(&mut self, request: &mut Request) {
        let kind = self.choice.pick(&[
            Kind::Token,
            Kind::Token,
            Kind::Token,
            Kind::Policy,
            Kind::Policy,
            Kind::Role,
        ]);
        let id = self.draw_row(request.datacenter, kind).filter(|_| self.choice.permille(700));
        let mut token = (0..self.homes.len()).map(Token).find(|it| Some(it.accessor()) == id);
        let mut fields = if kind == Kind::Policy {
            let datacenters = self.choice.pick(&["", "", "", "", r#""dc1""#, r#""dc2""#]);
            format!(r#""Rules":{:?},"Datacenters":[{datacenters}]"#, draw_rules(&mut self.choice))
        } else {
            let identity = self.choice.pick(&["", "", "", r#"{"ServiceName":"wiki"}"#]);
            format!(
                r#""Policies":[{}],"ServiceIdentities":[{identity}]"#,
                self.draw_links(Kind::Policy, &[1, 1, 2])
            )
        };
        if kind == Kind::Token && id.is_none() {
            let new = *token.insert(Token(self.homes.len()));
            self.homes.push(self.choice.permille(400).then_some(request.datacenter));
            fields +=
                &format!(r#","AccessorID":"{}","SecretID":"{}""#, new.accessor(), new.secret().0);
        }
        if let Some(Token(n)) = token {
            let roles = self.draw_links(Kind::Role, &[0, 1]);
            fields += &format!(r#","Local":{},"Roles":[{roles}]"#, self.homes[n].is_some());
        } else {
            fields += &format!(r#","Name":"r{}""#, self.requests.len());
        }
        let deletes = id.is_some() && self.choice.permille(if token.is_some() { 500 } else { 150 });
        request.action =
            Action::Manage(Change { kind, id, fields: (!deletes).then_some(fields), token });
        // Only this token has the same permissions in both datacenters that may decide about a change.
        let agent = &self.agents[request.host];
        if agent.datacenter != 0 || !agent.is_server || self.choice.permille(800) {
            request.token = Some(Token::ROOT);
        }
    }

    fn draw_links(&mut self, kind: Kind, counts: &[usize]) -> String {
        let ids = (0..self.choice.pick(counts)).filter_map(|_| self.draw_row(0, kind));
        ids.map(|it| format!(r#"{{"ID":"{it}"}}"#)).collect::<Vec<_>>().join(",")
    }

    /// Returns the id of a row that clients may change.
    fn draw_row(&mut self, datacenter: usize, kind: Kind) -> Option<Uuid> {
        let ids = self.newest(datacenter).all().acl_rows_of(kind).map(|it| it.id);
        let ids: Vec<_> =
            ids.filter(|it| READ_ONLY < *it && *it != Token::ROOT.accessor()).collect();
        (!ids.is_empty()).then(|| self.choice.pick(&ids))
    }
}

/// Returns the text of a policy, with one rule in each line.
pub(super) fn draw_rules(choice: &mut SeededChoice) -> String {
    let mut text = choice.pick(&["", "", "acl = \"read\"\n", "acl = \"write\"\n"]).to_owned();
    for (block, name) in RULES {
        let (permille, common) = if name.is_empty() { (700, "write") } else { (200, "deny") };
        if choice.permille(permille) {
            let access = choice.pick(&["deny", "read", "read", "write", common, common]);
            text += &format!("{block} {name:?} {{ policy = {access:?} }}\n");
        }
    }
    text
}

/// The blocks and names that a policy may have.
const RULES: [(&str, &str); 13] = [
    ("key_prefix", ""),
    ("key_prefix", "p/a/"),
    ("key_prefix", "p/a/b"),
    ("key", "p/a/1"),
    ("key", "p/c"),
    ("service_prefix", ""),
    ("service_prefix", "W"),
    ("service", "sql"),
    ("node_prefix", ""),
    ("node", "e2"),
    ("agent_prefix", ""),
    ("agent", "a1"),
    ("query_prefix", "q"),
];
