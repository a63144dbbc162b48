//! The HTML of the web interface as pure functions. Each page is a struct, which [`render`] turns into
//! a document.
//!
//! This crate is a part of the `tribune` binary, and not meant for other programs.
//!
//! ```text
//!   api::ui: query, state ──> page::Services { frame, list, rows } ──render──> HTML
//! ```
//!
//! The crate `tribune-api` selects the rows and fills the structs. The HTML depends neither on the current
//! time nor on the user, so that the server renders a page once for all users with equal permissions.
//! [`user`] adds the name of the token afterwards. `assets/ui.js` shows ages, and keeps the page up to date.
//!
//! Red marks what needs a person now. A failing service marks only that service, and not its node. A new check can be
//! grey, "starting", until its first result, although the API calls it critical. A halted rollout has a note on each
//! page.
//!
//! # Where to start reading
//!
//! [`page::Services`] is a typical page. [`Frame`] is the part around each page, and `component.rs` has
//! the parts that several pages share.

#![forbid(unsafe_code)]

mod action;
pub mod asset;
mod component;
mod diff;
mod frame;
mod health;
mod highlight;
mod history;
mod link;
mod list;
pub mod page;
mod permission;
mod rollout;
mod shell;
pub mod user;

pub use action::{Action, Done};
pub use component::{Problem, bytes, period};
pub use frame::{Datacenter, Frame, Section, WanServer};
pub use health::Health;
pub use highlight::Syntax;
pub use history::{Event, Period};
pub use link::{Links, form_encoded, instance_anchor, key_in_path, key_path, segment};
pub use list::{Counts, List, Order};
pub use rollout::HaltedRollout;

/// A page of the web interface.
pub trait Page {
    /// The part around the page.
    fn frame(&self) -> &Frame<'_>;

    /// The title of the browser's window.
    fn title(&self) -> &str;

    /// The content of the page.
    fn content(&self) -> maud::Html;
}

/// Renders the complete document.
pub fn render(page: &impl Page) -> String {
    render_with_rollouts(page, &[])
}

/// Like [`render`], with a note for each halted rollout.
pub fn render_with_rollouts(page: &impl Page, halted: &[HaltedRollout]) -> String {
    let content = maud::html! { (rollout::notes(halted, page.frame())) (page.content()) };
    page.frame().document(page.title(), &content).into_string()
}
