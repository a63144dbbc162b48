//! Items of earlier releases that the pages no longer use.

#![allow(deprecated, missing_docs)]

use maud::Markup;

use crate::page::{FlagDetails, Flags, KillSwitch};
use crate::{Frame, Page};

#[deprecated(since = "0.3.0", note = "use `FlagsWithDetails`")]
#[derive(Clone, Debug)]
pub struct FlagsWithSwitches<'a> {
    pub flags: Flags<'a>,
    pub switches: Vec<Option<KillSwitch>>,
}

impl Page for FlagsWithSwitches<'_> {
    fn frame(&self) -> &Frame<'_> {
        self.flags.frame()
    }

    fn title(&self) -> &str {
        self.flags.title()
    }

    fn content(&self) -> Markup {
        let details =
            self.switches.iter().map(|it| FlagDetails { switch: *it, description: String::new() });
        self.flags.content_with(&Vec::from_iter(details))
    }
}
