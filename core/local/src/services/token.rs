//! The tokens with which rows are written to the catalog.

use bytes::Bytes;
use tribune_base::secret::Secret;
use tribune_base::time::Instant;
use tribune_state::{Command, catalog};

use super::LocalServices;
use crate::output::ChangeSeq;
use crate::sync::Key;
use crate::table::Origin;

impl LocalServices {
    /// The token of the rows in a command of [`Output::Sync`](crate::Output::Sync), which may be empty, and
    /// where they come from. `None`: the command is about the node, or about unknown rows.
    pub fn token_for(&self, command: &Command) -> Option<(Secret<&str>, Origin)> {
        let Command::Catalog(command) = command else { return None };
        let key = match command {
            catalog::Command::Register(it) => match it.services.first() {
                Some(service) => Key::Service(service.id.clone()),
                None => Key::Check(it.checks.first()?.id.clone()),
            },
            catalog::Command::Deregister(it) if it.service_id.is_empty() => {
                Key::Check(it.check_id.clone())
            }
            catalog::Command::Deregister(it) => Key::Service(it.service_id.clone()),
        };
        let former =
            || self.pending_tokens.get(&key).map(|(token, origin)| (token.as_str(), *origin));
        self.token_of(&key).or_else(former).map(|(token, origin)| (Secret(token), origin))
    }

    /// The agent has other tokens, so the catalog may accept rows that it has refused. `files` are written
    /// or removed for the next start.
    pub fn on_tokens_changed(
        &mut self,
        now: Instant,
        files: Vec<(&str, Option<Bytes>)>,
    ) -> ChangeSeq {
        self.save_files(now, files);
        self.compare_with_server(now);
        self.change
    }

    /// Writes or removes other files of the agent, together with its registrations.
    pub fn save_files(&mut self, now: Instant, files: Vec<(&str, Option<Bytes>)>) {
        self.change = ChangeSeq(self.change.0 + 1);
        for (path, bytes) in files.into_iter().filter(|_| self.config.persist) {
            self.files.write(self.change, path.to_owned(), bytes);
        }
        self.finish(now);
    }

    /// Uses a client's token for the rows of a service, or for the checks of the node, until the catalog has the
    /// client's change. The token of the registration may have expired.
    pub fn lend_token(&mut self, service: String, token: &Secret) {
        self.pending_tokens.insert(Key::Service(service), (token.0.clone(), Origin::Api));
    }

    /// Sends all rows to the catalog again, so that the servers check their tokens.
    pub fn send_all(&mut self, now: Instant) {
        let services = self.tables.services.keys().cloned().map(Key::Service);
        for key in
            services.chain(self.tables.check_ids("").cloned().map(Key::Check)).chain([Key::Node])
        {
            self.sync.mark(key, self.change);
        }
        self.finish(now);
    }

    /// Keeps the token of a row that is about to be removed.
    pub(super) fn keep_token(&mut self, key: Key) {
        if let Some((token, origin)) = self.token_of(&key) {
            self.pending_tokens.insert(key, (token.to_owned(), origin));
        }
    }

    /// The checks of a service have the token of the service.
    fn token_of(&self, key: &Key) -> Option<(&str, Origin)> {
        let of_service = |id: &str| {
            let lent = self
                .pending_tokens
                .get(&Key::Service(id.to_owned()))
                .map(|(token, origin)| (&**token, *origin));
            lent.or_else(|| {
                self.tables.services.get(id).map(|it| (&*it.definition.token, it.origin))
            })
        };
        match key {
            Key::Node => None,
            Key::Service(id) => of_service(id),
            Key::Check(id) | Key::Health(id) => {
                let check = self.tables.checks.get(id)?;
                of_service(&check.row.service_id).or(Some((&check.definition.token, check.origin)))
            }
        }
    }
}
