//! What changes about a client while it is in use.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::HeaderMap;
use hyper::header::RETRY_AFTER;
use tokio::time::Instant;
use tribune_base::secret::Secret;
use tribune_io::tls::{Connector, FilesError};

use crate::ApiClient;
use crate::command::client::TargetError;
use crate::command::hint::Hints;
use crate::reload::Reloaded;

/// The credentials from files, the pause that the agent has asked for, and the hints. Clones share them.
#[derive(Clone, Default)]
pub struct ClientState(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    /// The first token of the file, which stands for its current one in [`ApiClient::headers`].
    token: Option<(Secret, TokenFile)>,
    connector: Option<Reloaded<Connector, FilesError>>,
    retry_at: Option<Instant>,
    hints: Hints,
}

pub(crate) type TokenFile = Reloaded<Secret, TargetError>;

impl ClientState {
    pub(crate) fn new(hints: Hints) -> Self {
        Self(Arc::new(Mutex::new(Inner { hints, ..Inner::default() })))
    }

    pub(crate) fn hints(&self) -> Hints {
        self.lock().hints.clone()
    }

    /// Follows a file. Returns its first token.
    pub(crate) fn follow_token(&self, mut file: TokenFile) -> Secret {
        self.lock().token.insert((file.get(), file)).0.clone()
    }

    /// Follows the files for TLS. Returns their first connector.
    pub(crate) fn follow_connector(&self, files: Reloaded<Connector, FilesError>) -> Connector {
        self.lock().connector.insert(files).get()
    }

    pub(crate) fn on_response(&self, headers: &HeaderMap) {
        if let Some(seconds) =
            headers.get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok())
        {
            self.lock().retry_at =
                Some(Instant::now() + Duration::from_secs(seconds).min(RETRY_AFTER_MAX));
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ApiClient {
    /// The current token, if it comes from a file.
    pub(crate) fn token_from_file(&self) -> Option<Secret> {
        self.state
            .lock()
            .token
            .as_mut()
            .filter(|it| Some(&*it.0.0) == self.token())
            .map(|it| it.1.get())
    }

    pub(crate) fn current_connector(&self) -> Connector {
        self.state.lock().connector.as_mut().map_or_else(|| self.connector.clone(), Reloaded::get)
    }

    /// What is left of the pause in the last header `Retry-After`.
    pub fn retry_after(&self) -> Duration {
        self.state.lock().retry_at.map_or(Duration::ZERO, |it| it - Instant::now())
    }
}

const RETRY_AFTER_MAX: Duration = Duration::from_mins(5);
