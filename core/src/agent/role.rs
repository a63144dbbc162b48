//! The two roles of an agent.

use crate::client::Client;
use crate::server::Server;

#[derive(Debug)]
pub(super) enum Role {
    Server(Box<Server>),
    Client(Box<Client>),
}

impl Role {
    pub(super) const fn server(&self) -> Option<&Server> {
        if let Self::Server(it) = self { Some(it) } else { None }
    }

    pub(super) const fn server_mut(&mut self) -> Option<&mut Server> {
        if let Self::Server(it) = self { Some(it) } else { None }
    }

    pub(super) const fn client(&self) -> Option<&Client> {
        if let Self::Client(it) = self { Some(it) } else { None }
    }
}
