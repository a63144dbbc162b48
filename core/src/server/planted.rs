//! Faulty code that tests switch on.

use bytes::Bytes;
use tribune_base::bug;
use tribune_state::entry::Envelope;
use tribune_state::{Command, kv};

use crate::cx::Cx;

/// What the server `n2` applies in place of an entry that sets a key which ends with `/5`.
pub(super) fn corrupted(cx: &Cx, bytes: &Bytes) -> Option<Bytes> {
    if !bug!(I16) || cx.config().name != "n2" {
        return None;
    }
    let (envelope, mut entry) = Envelope::decode(bytes).ok()?;
    let [Command::Kv(kv::Command::Set { key, flags, .. })] = &mut entry.commands[..] else {
        return None;
    };
    let is_chosen = key.ends_with(b"/5");
    *flags ^= 1;
    is_chosen.then(|| envelope.encode(&entry))
}
