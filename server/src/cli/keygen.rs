//! `tribune keygen`

use clap::Args;
use tribune_base::json;
use tribune_io::entropy;

use super::terminal::{Failure, Terminal};

/// Generate a key for encrypted gossip
#[derive(Args, Debug)]
pub(crate) struct Keygen {}

impl Keygen {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let key = entropy::secret::<32>();
        terminal.line(json::base64(&key));
        Ok(())
    }
}
